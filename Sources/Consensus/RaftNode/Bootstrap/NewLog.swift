package import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery
package import LogStorage
import Raft

/// Writes a data directory that continues the entries of another log under a new group ID.
///
/// Quorum recovery and restore use it. Entries keep their indices, terms, times and payloads,
/// because state machines refer to them. The caller must discard the directory if writing fails.
package struct NewLog: ~Copyable {
  /// The number of bytes that are queued before a sync.
  private static let pendingBytesMax = 768 << 10

  private let directory: any StorageDirectory
  private let boundary: LogPosition
  private let member: Member?
  private let term: Term
  private let reserveBytes: Int
  private var random: SplitMix64
  private var engine: LogEngine
  private var driver: SynchronousDriver
  private var pendingBytes = 0
  /// The last time in the copied log.
  private var time: LogTime
  /// A caller may encode on another thread with a copy, and must then store it before `close`.
  package var encoder: BatchMerger

  package var group: UID { engine.group }

  /// Creates an empty log.
  ///
  /// - Parameters:
  ///   - directory: An empty directory.
  ///   - boundary: The entry after which the log starts.
  ///   - time: The time of the snapshot that the log continues, if there is one.
  ///   - term: The highest known term of the old log.
  ///   - ancestor: The group ID of the old log or `UID.archive`, and the last entry to copy.
  ///   - node: The only member of the new cluster and its cluster name, or `nil` for a standalone
  ///     log.
  ///   - options: The options for the new log.
  ///   - seed: The random seed for UIDs.
  ///   - reporter: Receives the recovery findings.
  package init(
    in directory: any StorageDirectory, after boundary: LogPosition, time: LogTime?, term: Term,
    recovering ancestor: (group: UID, lastIndex: LogIndex),
    as node: (id: NodeID, address: String, clusterName: ClusterName?)?,
    options: EngineOptions, seed: UInt64, reporter: StorageReporter
  ) throws(LogError) {
    var (random, options) = (SplitMix64(seed: seed), options)
    // The first open creates the reserve. Until then, preallocation may need its space.
    let reserveBytes = exchange(&options.reserveBytes, with: 0)
    let incarnation = UID(foundingAt: ancestor.lastIndex + 1, random: random.next())
    let group = UID(inheritingFrom: ancestor.group, through: ancestor.lastIndex, by: incarnation)
    let plan = try LogOpener.open(
      directory, options: options, group: group, incarnation: incarnation,
      clusterName: node?.clusterName, isMember: node != nil,
      seed: random.next(), reporter: reporter)
    var engine = LogEngine(plan.opened, options: options, seed: random.next())
    engine.limitSegments(toBytes: 0)
    var driver = SynchronousDriver(directory: directory, onFailure: .reportToEngine)
    if node != nil {
      try engine.save(isSoleVoter: true)
      let ticket = try engine.save(HardState(term: term + 1))
      try driver.run(&engine, untilDurable: ticket)
    }
    if boundary.index > 0 {
      let ticket = try engine.reset(after: boundary.index, term: boundary.term)
      try driver.run(&engine, untilDurable: ticket)
    }
    if node == nil, time != nil { _ = try engine.recordSnapshot() }
    self.directory = directory
    self.boundary = boundary
    self.reserveBytes = reserveBytes
    self.time = time ?? .epoch
    encoder = BatchMerger(group: group)
    self.random = random
    self.engine = engine
    self.driver = driver
    member = node.map { Member(id: $0.id, incarnation: incarnation, address: $0.address) }
    self.term = term + 1
  }

  mutating func reportWarnings(to reporter: StorageReporter) {
    for warning in engine.drainWarnings() { reporter.report(warning: warning) }
  }

  package mutating func append(_ entries: [Entry], storedBytes: Int = Layout.page) throws {
    for batch in encoder.add((entries, storedBytes)) { try append(batch) }
  }

  package mutating func append(_ batch: Batch) throws {
    let ticket = try engine.append(batch, from: batch.header.firstIndex)
    time = batch.header.lastTime
    pendingBytes += batch.bytes.count + Layout.page
    guard pendingBytes >= Self.pendingBytesMax else { return }
    pendingBytes = 0
    // The future disk or quota is unknown, but must hold what has been written.
    engine.limitSegments(toBytes: SpaceBudget.stepBytes(of: engine.diskBytes, atLeast: 0))
    try driver.run(&engine, untilDurable: ticket)
    // A segment keeps its preallocated space until it is sealed.
    while try driver.runNextJob(of: &engine) {}
  }

  /// Syncs and closes the log. For a cluster, it first appends the new configuration. As the only
  /// voter, the node will commit that and with it all earlier entries.
  package mutating func close() throws {
    for batch in encoder.finish() { try append(batch) }
    if let member {
      let index = engine.lastIndex + 1
      let members = try Configuration([member]).encoded
      try append([
        Entry(index: index, term: term, time: time, kind: .configuration, payload: members)
      ])
    }
    for batch in encoder.finish() { try append(batch) }
    let ticket = try engine.close()
    try driver.run(&engine, untilDurable: ticket)
  }

  /// Copies a snapshot with the new group ID and configuration, so that joining nodes do not try to
  /// contact the old members. `nextBlock` returns its state.
  package mutating func copySnapshot(_ source: SnapshotHeader, nextBlock: () throws -> Bytes?)
    throws
  {
    let name = source.name
    var header = SnapshotHeader(
      group: group, uid: UID(using: &random), name: name,
      configurationIndex: source.configurationIndex,
      configuration: try member.map { try Configuration([$0]).encoded } ?? Bytes(),
      boundary: member == nil ? nil : boundary, time: source.time)
    // A cluster's epochs are part of its entries. A standalone log starts its own.
    if member != nil { header.epochs = source.epochs }
    var writer = SnapshotWriter()
    var executor = DiskExecutor(directory: directory)
    try executor.run(writer.begin(header))
    while let block = try nextBlock() { try executor.run(writer.add(block)) }
    try executor.run(
      writer.finish() + [
        .rename(SnapshotWriter.temporaryFileName, to: name.description), .syncDirectory(nil),
      ])
  }

  /// Throws if a node on this disk could never reclaim the space of the copied entries.
  package func requireSpace(snapshotBytes: Int, alternative: String = "") throws(LogError) {
    let free = min(Int(clamping: directory.freeBytes), SpaceBudget.unlimited)
    let step = SpaceBudget.stepBytes(of: free + engine.diskBytes + snapshotBytes, atLeast: 0)
    let needed =
      snapshotBytes + reserveBytes + 5 * max(step, engine.options.initialSegmentBytes) / 2
    guard member != nil, free < needed else { return }
    throw LogError(
      .diskFull,
      "the new node would have \(free) bytes free, and needs \(needed) for its next snapshot and "
        + "to move records; add space" + alternative)
  }
}

extension UID {
  /// The ancestor of a restored cluster. It inherits no database of the archived cluster, because
  /// that may differ from the one in the backup.
  package static let archive = UID(high: 0x6172_6368_6976_6564, low: 0)
}
