import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import Synchronization

/// Runs a node's disk I/O on the host's lanes and posts the results to the event loop.
///
/// Long operations, such as snapshot writes and scrubs, use the capture lane, which is throttled in
/// favor of log writes. This keeps the reader lane free for replication.
final class NodeIO: Sendable {
  private let host: any NodeHost
  private let reporter: NodeReporter
  let directory: any StorageDirectory
  private let throttledDirectory: any StorageDirectory
  /// The directory for operations whose failure would halt the node.
  let retryingDirectory: RetryingDirectory
  private let throttle: IOThrottle
  private let slowestWrite = Mutex<Duration?>(nil)
  private let isClosedCleanly = Atomic(false)
  /// Indexed by `NodeLane.rawValue`.
  private let diskLanes: [DiskLane]
  /// The batch offsets of the segment that was last read for the state machine.
  private let applyBatchCache = BatchIndexCache(bytesMax: 0)
  /// The batch offsets of the segments that were last read for peers and subscribers.
  private let readerBatchCache = BatchIndexCache()

  init(_ directory: any StorageDirectory, host: any NodeHost, reporter: NodeReporter) {
    self.host = host
    self.reporter = reporter
    self.directory = directory
    throttle = IOThrottle(now: { host.now }, sleep: { host.sleep($0) })
    let throttled = ThrottledDirectory(directory, throttle)
    throttledDirectory = throttled
    let retrying = RetryingDirectory(
      directory, sleep: { host.sleep($0) }, report: { reporter.waitingForDescriptor($0) })
    retryingDirectory = retrying
    diskLanes = NodeLane.allCases.map { $0 == .capture ? DiskLane(throttled) : DiskLane(retrying) }
  }

  /// The number of disk steps that the writer lane has completed.
  var writerSteps: UInt64 { diskLanes[NodeLane.writer.rawValue].steps }

  /// Returns the duration of the slowest writer job since the previous call, if there was a job.
  func takeSlowestWrite() -> Duration? { slowestWrite.withLock { $0.take() } }

  /// Runs `work` on a lane, and then `completion` on the event loop unless the host has shut down.
  func run<Value: Sendable>(
    on lane: HostLane, _ work: @escaping @Sendable (any StorageDirectory) -> Value,
    then completion: @escaping @Sendable (Value) -> Void
  ) {
    host.execute(on: lane) { [self] in
      let value = work(lane == .capture ? throttledDirectory : directory)
      host.execute { completion(value) }
    }
  }

  func setThrottling(_ isEnabled: Bool) { throttle.setBypassed(!isEnabled) }

  /// Stops throttling and aborts any snapshot write, so that neither delays the shutdown.
  func shutdown() {
    setThrottling(false)
    retryingDirectory.stopWaiting()
    diskLanes[NodeLane.capture.rawValue].cancelSnapshotWrites()
  }

  func logDidCloseCleanly() { isClosedCleanly.store(true, ordering: .relaxed) }

  /// Closes the files of all lanes, and deletes what a clean shutdown has left of a snapshot or a
  /// transfer. Call this only after the host has shut down, while the directory is still locked.
  func closeFiles() {
    for lane in diskLanes { lane.closeFiles() }
    for cache in [applyBatchCache, readerBatchCache] { cache.clear() }
    guard isClosedCleanly.exchange(false, ordering: .relaxed) else { return }
    // Recovery deletes any file that remains, so this needs no sync and may fail.
    for file in (try? directory.list()) ?? []
    where DirectoryEvidence.FileNames.isUnfinishedData(file.name) {
      try? directory.remove(file.name)
    }
  }

  /// Closes the files of one lane, which must be the caller's. They are opened again when needed.
  func closeFiles(of lane: HostLane) {
    for disk in NodeLane.allCases where HostLane(disk) == lane {
      diskLanes[disk.rawValue].closeFiles()
    }
    if lane == .reader { readerBatchCache.clear() }
    if lane == .stateMachine { applyBatchCache.clear() }
  }

  // MARK: Effects

  func execute(_ job: DiskJob, on lane: NodeLane, context: some NodeContext) {
    let submittedAt = host.now
    // Call the host directly, because `run` would allocate two more closures for every append.
    host.execute(on: HostLane(lane)) { [self] in
      let start = host.now
      let failure = diskLanes[lane.rawValue].execute(job, on: lane, now: start)
      if lane == .writer {
        let end = host.now
        throttle.recordLogWrite(taking: end - start)
        reporter.recordWrite(end - start)
        slowestWrite.withLock { $0 = max($0 ?? .zero, end - submittedAt) }
      }
      host.execute { [id = job.id] in context.step(.jobCompleted(id, failure)) }
    }
  }

  func fetch(_ id: FetchID, from source: EntrySource, bytesMax: Int, context: some NodeContext) {
    run(on: .reader) { [self] _ in
      Result { () throws(LogError) in try read(source, bytesMax: bytesMax) }
    } then: {
      context.step(.fetched(id, $0))
    }
  }

  func scrubSegment(_ uid: UID, _ scrub: SegmentScrub, context: some NodeContext) {
    run(on: .capture) { directory in
      Result { () throws(LogError) in try scrub.run(in: directory) }
    } then: { [reporter] in
      reporter.scrubbed(bytes: scrub.bytes)
      context.step(.segmentScrubbed(uid, $0))
    }
  }

  func scrubFiles(_ scrub: FileScrub, context: some NodeContext) {
    run(on: HostLane(scrub.lane)) { [self] directory in
      diskLanes[scrub.lane.rawValue].scrub(scrub, in: directory)
    } then: { [reporter] in
      if case .newestSnapshot(let info, _) = scrub { reporter.scrubbed(bytes: info.bytes) }
      context.step(.filesScrubbed($0))
    }
  }

  /// Verifies a segment that a peer has sent. This runs on the unthrottled reader lane, because
  /// both the sender and this node are waiting for the result.
  func verifySegment(_ segment: IncomingSegment, context: some NodeContext) {
    run(on: .reader) { directory in
      Result { () throws(LogError) in try segment.run(in: directory) }
    } then: {
      context.step(.segmentVerified(segment.info.uid, $0))
    }
  }

  func verifySnapshot(_ file: String, _ info: SnapshotInfo, group: UID, context: some NodeContext) {
    run(on: file == SnapshotWriter.temporaryFileName ? .capture : .reader) { directory in
      let stored = try? SnapshotFile(file, group: group, in: directory)
      let isValid = SnapshotFile.isValid(info, file, group: group, in: directory)
      // If only the first attempt to read it has failed, the error was transient.
      let result = isValid == true && stored == nil ? nil : isValid
      return (result, stored?.stateBytes ?? 0, stored?.info.boundary)
    } then: {
      context.step(.snapshotVerified(info.uid, isValid: $0, stateBytes: $1, boundary: $2))
    }
  }

  func writeSnapshot(
    _ capture: @escaping StateCapture, header: SnapshotHeader, context: some NodeContext
  ) {
    run(on: .capture) { [self] _ in
      Result { try diskLanes[NodeLane.capture.rawValue].writeSnapshot(capture, header: header) }
    } then: {
      context.step(.snapshotSaved(header.uid, $0))
    }
  }

  func sendChunk(_ envelope: Envelope, of file: String, context: some NodeContext) {
    guard case .chunk(let chunk) = envelope.message else { return }
    run(on: .reader) { directory in
      try? directory.open(file, .read).read(chunk.bytes, at: chunk.offset)
    } then: { [host] bytes in
      guard let bytes, bytes.count == chunk.bytes else {
        return context.step(.fileUnavailable(chunk.file.uid))
      }
      // Ignore a failed send. The leader resends unacknowledged chunks after a timeout.
      _ = host.send(Packet(envelope, chunk: bytes))
      host.flush()
    }
  }

  // MARK: Blocking reads

  /// Reads entries for a peer or a subscriber. Call this on the reader lane.
  func read(_ source: EntrySource, bytesMax: Int) throws(LogError) -> [StoredBatch] {
    try source.read(bytesMax: bytesMax, in: directory, readerBatchCache)
  }

  /// Reads a page for a subscriber that needs only the entries through `wanted`. Call this on the
  /// reader lane.
  func readPage(_ source: EntrySource, through wanted: LogIndex, bytesMax: Int) throws(LogError)
    -> CommittedPage
  {
    var batches: [CommittedPage.BatchEnd] = []
    if case .disk(let request) = source, wanted < .max,
      let entries = request.readEntries(
        through: wanted, bytesMax: bytesMax, in: directory, readerBatchCache,
        didReadBatch: { batches.append(($0, $1)) })
    {
      return CommittedPage(entries, batches: batches)
    }
    return try CommittedPage(try read(source, bytesMax: bytesMax), bytesMax: bytesMax)
  }

  /// Reads entries for the state machine. Call this on the state machine's lane.
  func readForApply(_ source: EntrySource, bytesMax: Int) throws(LogError) -> [StoredBatch] {
    // Free the cached batch offsets once the entries come from memory. The offsets are needed only
    // for disk reads, which do not recur unless the state machine falls behind again.
    if source.isInMemory { applyBatchCache.clear() }
    return try source.read(bytesMax: bytesMax, in: directory, applyBatchCache)
  }
}

extension HostLane {
  fileprivate init(_ lane: NodeLane) {
    switch lane {
    case .writer: self = .writer
    case .background: self = .background
    case .snapshots: self = .snapshots
    case .capture: self = .capture
    }
  }
}
