// SingleNodeFixture: the only member of its group, or one whose peers the test speaks for. Its disk does at once what
// it is asked for, or when the test says so, and it applies what it may.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

final class SingleNodeFixture {
  let disk = SimulatedDisk()
  private(set) var node: Node
  private(set) var outcomes: [RequestID: RequestOutcome] = [:]
  private(set) var halt: HaltReason?
  private(set) var isClosed = false
  /// True once the disk had no room.
  private(set) var isFull = false
  /// Messages that have left.
  private(set) var sent: [Message] = []
  /// How often a snapshot was due.
  private(set) var captures = 0
  /// What was wrong with files of the log.
  private(set) var damages: [String] = []
  /// Files that were damaged, and are so no more.
  private(set) var healed: [String] = []
  /// Jobs that the disk was given.
  private(set) var jobs = 0
  /// What happens to the disk before a segment is looked at.
  var beforeLook: () throws -> Void = {}
  /// False while its state machine cannot go on.
  var applies = true
  /// False to have jobs wait for `work`.
  var isPrompt = true
  private var waiting: [DiskJob] = []
  private var captured = Bytes()
  private let options: NodeOptions
  private var now = Duration.zero
  private var requests: UInt64 = 0

  /// - Parameter peers: founders of the group beside this one, which is node 1.
  init(_ options: NodeOptions = NodeOptions(), peers: [Member] = []) throws {
    self.options = options
    var random = SplitMix64(seed: 1)
    guard case .bootstrapping(let file) = try NodeOpener.bootstrapState(of: disk, using: &random)
    else {
      preconditionFailure("an empty directory belongs to somebody")
    }
    let founders = try Configuration([Member(id: 1, incarnation: file.incarnation)] + peers)
    try NodeOpener.bootstrap(founders, file, in: disk, options: options, seed: 2, reporter: .silent)
    node = try NodeOpener.open(
      1, disk, group: UID(initialConfiguration: founders), options: options, seed: 3,
      reporter: .silent
    ).start(applied: 0, seed: 4, at: now)
    while peers.isEmpty, node.roleKind != .leader { wait() }
  }

  /// The time comes that the node waits for.
  func wait() {
    now = max(now, node.deadline!)
    step(.deadline)
  }

  /// One bit of a file is another one; counted from its end if `offset` is negative.
  func flip(_ name: String, at offset: Int) throws {
    let file = try disk.open(name, .update)
    let offset = offset < 0 ? try file.size() + offset : offset
    let byte = try file.read(1, at: offset).array[0]
    try file.write(Bytes([byte ^ 4]), at: offset)
  }

  func pass(_ time: Duration) {
    now += time
    step(.deadline)
  }

  /// Another member says something to this life.
  func hear(
    _ message: Message, from peer: Member, term: Term, batches: [Batch] = [], chunk: Bytes = Bytes()
  ) {
    let envelope = Envelope(from: peer.id, to: 1, term: term, message)
    step(.received(Packet(envelope, batches: batches, chunk: chunk), from: peer.incarnation))
  }

  /// The disk does what has waited, but not what follows.
  func work() {
    let jobs = waiting
    waiting = []
    for job in jobs { step(execute(job)) }
  }

  /// The process ends, and another one begins.
  func reopen() throws {
    let opened = try NodeOpener.open(
      1, disk, group: node.group, options: options, seed: 5, reporter: .silent)
    let applied = opened.snapshotIndex
    node = opened.start(applied: applied, seed: 6, at: now)
  }

  func propose(_ payloads: [Bytes], fence: Term? = nil) -> RequestOutcome? {
    requests += 1
    let id = RequestID(rawValue: requests)
    step(.propose(id, payloads, fence: fence))
    return outcomes[id]
  }

  /// The batches that hold these entries; none if the log does not.
  func batches(from first: LogIndex, through last: LogIndex) throws -> [StoredBatch] {
    let source = node.entries(from: first, through: last, bytesMax: 1 << 20)
    return try source?.read(bytesMax: 1 << 20, in: disk) ?? []
  }

  /// The file of a snapshot of this group, as another member may have it.
  func snapshot(at name: SnapshotName, _ state: Bytes) throws -> (SnapshotInfo, Bytes) {
    let header = SnapshotHeader(
      group: node.group, uid: UID(high: 8, low: 8), name: name, configurationIndex: 0,
      configuration: node.status.configuration.configuration.encoded)
    var encoder = SnapshotEncoder()
    var writer = ByteWriter(capacity: 2 * state.count + 1000)
    for part in [encoder.begin(header), encoder.block(state), encoder.finish()] {
      writer.bytes(part.span)
    }
    let file = writer.finish()
    return (try SnapshotInfo(header, bytes: file.count), file)
  }

  /// A snapshot is taken of this state.
  func capture(_ state: Bytes, at index: LogIndex) {
    captured = state
    step(.snapshotCaptured(index))
  }

  func step(_ event: NodeEvent) {
    var events = [event]
    while !events.isEmpty {
      var effects: [NodeEffect] = []
      node.step(events.removeFirst(), at: now, into: &effects)
      events += effects.compactMap(execute)
    }
  }

  /// - Returns: what follows at once.
  private func execute(_ effect: NodeEffect) -> NodeEvent? {
    switch effect {
    case .execute(_, let job):
      if isPrompt { return execute(job) }
      waiting.append(job)
    case .send(let packet): sent.append(packet.envelope.message)
    case .sendChunk(let envelope, _): sent.append(envelope.message)
    case .restoreSnapshot(_, let uid): return .snapshotRestored(uid)
    case .apply(let index): return applies ? .applied(index) : nil
    case .captureSnapshot: captures += 1
    case .saveSnapshot(let header): return .snapshotSaved(header.uid, Result { try save(header) })
    case .verifySnapshot(let file, let info):
      let isSound = SnapshotFile.isValid(info, file, group: node.group, in: disk)
      return .snapshotVerified(info.uid, isValid: isSound)
    case .fetch(let fetch, let source, let bytesMax):
      return .fetched(
        fetch, Result { () throws(LogError) in try source.read(bytesMax: bytesMax, in: disk) })
    case .scrubSegment(let uid, let examination):
      do { try beforeLook() } catch { preconditionFailure("the disk cannot be changed: \(error)") }
      return .segmentScrubbed(
        uid, Result { () throws(LogError) in try examination.run(in: disk) })
    case .verifySegment(let arrival):
      return .segmentVerified(
        arrival.info.uid, Result { () throws(LogError) in try arrival.run(in: disk) })
    case .report(.corrupt(let file, let fault, _)): damages.append("\(file): \(fault)")
    case .report(.repaired(let file)): healed.append(file)
    case .resolve(let id, let outcome): outcomes[id] = outcome
    case .halt(let reason): halt = reason
    case .closed: isClosed = true
    case .report(.diskFull): isFull = true
    default: break
    }
    return nil
  }

  /// Writes the state that was captured.
  private func save(_ header: SnapshotHeader) throws -> Int {
    var scribe = SnapshotWriter()
    var executor = DiskExecutor(directory: disk)
    try executor.run(scribe.begin(header))
    for start in stride(from: 0, to: captured.count, by: SnapshotEncoder.blockBytes) {
      let end = min(start + SnapshotEncoder.blockBytes, captured.count)
      try executor.run(scribe.add(captured[start..<end]))
    }
    try executor.run(scribe.finish())
    return scribe.bytes
  }

  private func execute(_ job: DiskJob) -> NodeEvent {
    jobs += 1
    var executor = DiskExecutor(directory: disk)
    return .jobCompleted(job.id, executor.execute(job.steps))
  }
}
