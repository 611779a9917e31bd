import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Runs one `Node` on a simulated disk and records its effects.
///
/// The test plays the role of any peers. By default, disk jobs complete and committed entries are
/// applied immediately.
final class SingleNodeFixture {
  let disk = SimulatedDisk()
  var node: Node
  /// The options for the next `reopen()`.
  var options: NodeOptions
  private(set) var outcomes: [RequestID: RequestOutcome] = [:]
  private(set) var halt: HaltReason?
  private(set) var isClosed = false
  /// Whether the node has ever reported a full disk.
  private(set) var didReportDiskFull = false
  /// The messages that the node has sent, oldest first.
  private(set) var sent: [Message] = []
  /// The batches of the last packet that the node has sent.
  private(set) var lastBatches: [Batch] = []
  /// The number of times the node has requested a snapshot of the state machine.
  private(set) var snapshotRequestCount = 0
  /// The file name and description of each reported corruption.
  private(set) var corruptionReports: [String] = []
  private(set) var repairedFiles: [String] = []
  /// The number of disk jobs executed.
  private(set) var jobCount = 0
  /// Called before each segment scrub, so that a test can inject corruption.
  var beforeScrub: () throws -> Void = {}
  /// Replaces `disk` for the verification of snapshots and metadata files.
  var scrubDirectory: (any StorageDirectory)?
  /// Set to `false` to simulate a stalled state machine.
  var appliesEntries = true
  /// The first index that the state machine retains, if any.
  var firstRetained: LogIndex?
  /// The state machine's estimate of the size of its snapshot, if any.
  var snapshotBytes: Int?
  /// Set to `false` to queue disk jobs until `runPendingJobs()` is called.
  var autoCompletes = true
  /// Set to `true` to make `runPendingJobs()` run only the jobs for snapshots and received files.
  var holdsLogJobs = false
  private var pendingJobs: [(isForLog: Bool, job: DiskJob)] = []
  private var capturedState = Bytes()
  private var now = Duration.zero
  private var lastRequestID: UInt64 = 0

  /// Bootstraps a cluster of node 1 and `peers`. Without peers, runs until node 1 is leader.
  init(_ options: NodeOptions = NodeOptions(), peers: [Member] = []) throws {
    self.options = options
    var random = SplitMix64(seed: 1)
    guard case .bootstrapping(let file) = try NodeOpener.bootstrapState(of: disk, using: &random)
    else {
      preconditionFailure("expected an empty directory to be bootstrapping")
    }
    let configuration = try Configuration([Member(id: 1, incarnation: file.incarnation)] + peers)
    try NodeOpener.bootstrap(
      configuration, file, in: disk, options: options, seed: 2, reporter: .silent)
    node = try NodeOpener.open(
      1, disk, group: UID(initialConfiguration: configuration), options: options, seed: 3,
      reporter: .silent
    ).start(applied: 0, seed: 4, at: now)
    while peers.isEmpty, node.roleKind != .leader { fireTimer() }
  }

  /// Advances the clock to the node's next deadline and fires the timer.
  func fireTimer() {
    now = max(now, node.deadline!)
    step(.deadline)
  }

  /// Flips one bit in a file. A negative `offset` is relative to the end of the file.
  func flipBit(_ name: String, at offset: Int) throws {
    let file = try disk.open(name, .update)
    let offset = offset < 0 ? try file.size() + offset : offset
    let byte = try file.read(1, at: offset).array[0]
    try file.write(Bytes([byte ^ 4]), at: offset)
  }

  func advanceTime(_ time: Duration) {
    now += time
    step(.deadline)
  }

  /// Delivers a message from `peer` to the node.
  func deliver(
    _ message: Message, from peer: Member, term: Term, batches: [Batch] = [], chunk: Bytes = Bytes()
  ) {
    let envelope = Envelope(from: peer.id, to: 1, term: term, message)
    step(.received(Packet(envelope, batches: batches, chunk: chunk), from: peer.incarnation))
  }

  /// Runs the queued disk jobs. Any jobs that they trigger wait for the next call.
  func runPendingJobs() {
    let jobs = pendingJobs.filter { !holdsLogJobs || !$0.isForLog }
    pendingJobs.removeAll { !holdsLogJobs || !$0.isForLog }
    for (_, job) in jobs { step(execute(job)) }
  }

  /// Simulates a process restart, without closing the node first.
  func reopen() throws {
    let opened = try NodeOpener.open(
      1, disk, group: node.group, options: options, seed: 5, reporter: .silent)
    let applied = opened.snapshotIndex
    node = opened.start(applied: applied, seed: 6, at: now)
  }

  func propose(_ payloads: [Bytes], fence: Term? = nil) -> RequestOutcome? {
    lastRequestID += 1
    let id = RequestID(rawValue: lastRequestID)
    step(.propose(id, payloads, ProposalOptions(fence: fence)))
    return outcomes[id]
  }

  /// Returns the batches that contain the given entries, or an empty array if they are not in the
  /// log.
  func batches(from first: LogIndex, through last: LogIndex) throws -> [StoredBatch] {
    let source = node.entries(from: first, through: last, bytesMax: 1 << 20)
    return try source?.read(bytesMax: 1 << 20, in: disk) ?? []
  }

  /// Builds a snapshot file and its metadata, as a peer would send them.
  func makeSnapshotFile(at name: SnapshotName, _ state: Bytes, boundary: LogPosition? = nil) throws
    -> (SnapshotInfo, Bytes)
  {
    let header = SnapshotHeader(
      group: node.group, uid: UID(high: 8, low: 8), name: name, configurationIndex: 0,
      configuration: node.status.configuration.configuration.encoded, boundary: boundary)
    var encoder = SnapshotEncoder()
    var writer = ByteWriter(capacity: 2 * state.count + 1000)
    for part in [encoder.begin(header), encoder.block(state), encoder.finish()] {
      writer.bytes(part.span)
    }
    let file = writer.finish()
    return (try SnapshotInfo(header, bytes: file.count), file)
  }

  /// Makes the node save `state` as its snapshot at `index`.
  func takeSnapshot(_ state: Bytes, at index: LogIndex) {
    capturedState = state
    step(.snapshotCaptured(index, firstRetained: firstRetained))
  }

  func step(_ event: NodeEvent) {
    var events = [event]
    while !events.isEmpty {
      var effects: [NodeEffect] = []
      node.step(events.removeFirst(), at: now, into: &effects)
      events += effects.compactMap(execute)
    }
  }

  /// Executes an effect and returns its completion event, if it completes immediately.
  private func execute(_ effect: NodeEffect) -> NodeEvent? {
    switch effect {
    case .execute(let lane, let job):
      if autoCompletes { return execute(job) }
      pendingJobs.append((lane != .snapshots, job))
    case .send(let packet):
      sent.append(packet.envelope.message)
      lastBatches = packet.batches
    case .sendChunk(let envelope, _): sent.append(envelope.message)
    case .restoreSnapshot(_, let uid): return .snapshotRestored(uid)
    case .apply(let index):
      guard appliesEntries else { return nil }
      let liveData = snapshotBytes.map { LiveData(snapshotBytes: $0, addedBytes: $0) }
      return .applied(index, firstRetained: firstRetained, liveData: liveData)
    case .captureSnapshot: snapshotRequestCount += 1
    case .saveSnapshot(let header): return .snapshotSaved(header.uid, Result { try save(header) })
    case .verifySnapshot(let file, let info):
      let isValid = SnapshotFile.isValid(info, file, group: node.group, in: scrubDirectory ?? disk)
      let stored = try? SnapshotFile(file, group: node.group, in: disk).info
      return .snapshotVerified(info.uid, isValid: isValid, boundary: stored?.boundary)
    case .fetch(let fetch, let source, let bytesMax):
      return .fetched(
        fetch, Result { () throws(LogError) in try source.read(bytesMax: bytesMax, in: disk) })
    case .scrubSegment(let uid, let scrub):
      do { try beforeScrub() } catch { preconditionFailure("fault injection failed: \(error)") }
      return .segmentScrubbed(
        uid, Result { () throws(LogError) in try scrub.run(in: disk) })
    case .scrubFiles(let scrub): return .filesScrubbed(scrub.run(in: scrubDirectory ?? disk))
    case .verifySegment(let segment):
      return .segmentVerified(
        segment.info.uid, Result { () throws(LogError) in try segment.run(in: disk) })
    case .report(.corrupt(let file, let fault, _)): corruptionReports.append("\(file): \(fault)")
    case .report(.repaired(let file)): repairedFiles.append(file)
    case .resolve(let id, let outcome): outcomes[id] = outcome
    case .halt(let reason): halt = reason
    case .closed: isClosed = true
    case .report(.diskFull): didReportDiskFull = true
    default: break
    }
    return nil
  }

  /// Writes the captured state to a snapshot file and returns the file's size in bytes.
  private func save(_ header: SnapshotHeader) throws -> Int {
    var writer = SnapshotWriter()
    var executor = DiskExecutor(directory: disk)
    try executor.run(writer.begin(header))
    for start in stride(from: 0, to: capturedState.count, by: SnapshotEncoder.blockBytes) {
      let end = min(start + SnapshotEncoder.blockBytes, capturedState.count)
      try executor.run(writer.add(capturedState[start..<end]))
    }
    try executor.run(writer.finish())
    return writer.bytes
  }

  private func execute(_ job: DiskJob) -> NodeEvent {
    jobCount += 1
    var executor = DiskExecutor(directory: disk)
    return .jobCompleted(job.id, executor.execute(job.steps))
  }
}
