import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery
package import LogStorage
package import Raft

/// Creates a single-node cluster from one surviving member after a permanent loss of quorum.
///
/// Invariants:
/// - The survivor's directory is never modified.
/// - The new cluster has a new group ID, so returning members of the old cluster cannot take part.
/// - The entries that follow the survivor's snapshot are copied to the new cluster, including any
///   uncommitted entries. Without a quorum, there is no way to determine which were committed.
package struct QuorumRecovery: Sendable {
  /// The group ID of the old cluster.
  package let group: UID
  /// The identity of the survivor's data directory.
  package let incarnation: UID
  /// The position of the survivor's last entry. Any later entries on other members are lost.
  package let last: LogPosition
  /// The latest configuration known to the survivor.
  package let members: Configuration
  /// The position of the newest valid snapshot, or zero if there is no snapshot.
  package let snapshot: LogPosition
  /// The highest term known to the survivor. Failed elections also raise the term, so a high term
  /// does not mean that the survivor's log is up to date.
  private let term: Term

  private let log: LogView
  /// The newest valid snapshot, or `nil` if the directory has no snapshots. In that case the log
  /// starts at index 1.
  private let snapshotFile: SnapshotFile?
  /// The index of the first entry to copy, or `.max` if the snapshot supersedes the entire log.
  private let firstIndexToCopy: LogIndex

  /// Reads the directory of a stopped member.
  ///
  /// - Throws: `LogError` with the code `foreign` if the directory does not belong to a cluster
  ///   member, or `corrupt` if its state cannot be reconstructed.
  package init(from directory: any StorageDirectory) throws(LogError) {
    do {
      let diagnosis = Diagnosis(try DirectoryEvidence.collect(directory))
      guard diagnosis.evidence.isClusterMember, let log = LogView(diagnosis, in: directory) else {
        throw LogError(.foreign, "\(directory.path) does not contain the log of a cluster member")
      }
      let snapshotFile = try Self.newestSnapshot(log.state.group, in: directory)
      let snapshot = snapshotFile?.info.position ?? LogPosition()
      guard snapshot.index + 1 >= log.firstIndex else {
        throw LogError(
          .corrupt,
          "\(directory.path): the log starts at index \(log.firstIndex), but the newest valid "
            + "snapshot ends at index \(snapshot.index); recover from another member, or run "
            + "`walinspect salvage` to extract the remaining entries"
        )
      }
      var last = snapshot
      var members = snapshotFile?.info.configuration.configuration ?? Configuration()
      let isContinuous = try Self.logContinues(log, from: snapshot)
      firstIndexToCopy = isContinuous ? snapshot.index + 1 : .max
      try log.replay(from: firstIndexToCopy) { entries in
        for entry in entries {
          last = LogPosition(term: entry.term, index: entry.index)
          guard entry.kind == .configuration else { continue }
          members = try Configuration(decoding: entry.payload.span)
        }
        return true
      }
      self.log = log
      self.snapshotFile = snapshotFile
      self.last = last
      self.members = members
      group = log.state.group
      incarnation = log.state.incarnation
      self.snapshot = snapshot
      let votes = diagnosis.evidence.votes.compactMap { $0.file?.state.term }
      term = max(last.term, votes.max() ?? 0)
    } catch {
      throw LogError(wrapping: error)
    }
  }

  /// Returns whether the log starts after the snapshot or contains the snapshot's last entry.
  ///
  /// The result can be `false` if the node crashed between publishing a snapshot from the leader
  /// and resetting its log.
  private static func logContinues(_ log: LogView, from snapshot: LogPosition) throws -> Bool {
    guard snapshot.index >= log.firstIndex else { return true }
    var term: Term?
    try log.replay(from: snapshot.index, to: snapshot.index) { entries in
      term = entries.first?.term
      return false
    }
    return term == snapshot.term
  }

  /// Returns the newest valid snapshot, or `nil` if the directory has no snapshots.
  ///
  /// Having no snapshots is not an error: a member that joined after the bootstrap may have
  /// received the entire log instead. This method throws if snapshots exist but none is valid.
  private static func newestSnapshot(
    _ group: UID, in directory: any StorageDirectory
  ) throws -> SnapshotFile? {
    let names = try directory.list().filter(\.isRegular).compactMap { SnapshotName($0.name) }
    guard !names.isEmpty else { return nil }
    var reason = ""
    for name in names.sorted(by: >) {
      do {
        let file = try SnapshotFile(name.description, group: group, in: directory)
        try file.verify()
        return file
      } catch {
        reason = "\(name): \(error)"
      }
    }
    throw LogError(.corrupt, "\(directory.path) has no valid snapshot: \(reason)")
  }

  // MARK: Creating the new cluster

  /// Copies the survivor's log and snapshot into the data directory of a new single-node cluster.
  ///
  /// The caller must hold the lock on `target`, and must delete that directory if this method fails
  /// or is interrupted.
  ///
  /// - Parameters:
  ///   - id: The node ID of the only member.
  ///   - address: The address at which future peers can reach that member.
  ///   - target: An empty directory.
  ///   - options: The options for the new log.
  ///   - seed: The random seed for UIDs.
  ///   - reporter: Receives the recovery findings and tolerated I/O errors.
  ///   - progress: Called with the last copied index after each batch.
  /// - Returns: The group ID of the new cluster.
  package func createCluster(
    _ id: NodeID, at address: String, in target: any StorageDirectory, options: NodeOptions,
    seed: UInt64, reporter: StorageReporter, progress: (LogIndex) -> Void = { _ in }
  ) throws(LogError) -> UID {
    var random = SplitMix64(seed: seed)
    let (group, incarnation) = (UID(using: &random), UID(using: &random))
    let plan = try LogOpener.open(
      target, options: options.engine, group: group, incarnation: incarnation, isMember: true,
      seed: random.next(), reporter: reporter)
    let member = Member(id: id, incarnation: incarnation, address: address)
    do {
      var writer = QuorumRecoveryWriter(
        plan.opened, options.engine, in: target, seed: random.next())
      defer { writer.reportWarnings(to: reporter) }
      try writer.submit { (engine) throws(LogError) in
        try engine.save(HardState(term: term + 1))
      }
      if snapshot.index > 0 {
        try writer.submit { (engine) throws(LogError) in
          try engine.reset(after: snapshot.index, term: snapshot.term)
        }
      }
      try log.replay(from: firstIndexToCopy) { entries in
        try writer.append(entries)
        progress(entries[entries.count - 1].index)
        return true
      }
      // As the only voter, the node will commit this entry and with it all earlier entries.
      try writer.append([
        Entry(
          index: last.index + 1, term: term + 1, kind: .configuration,
          payload: try Configuration([member]).encoded)
      ])
      try writer.submit { (engine) throws(LogError) in try engine.close() }
      try copySnapshot(to: group, of: Configuration([member]), in: target, uid: UID(using: &random))
      return group
    } catch {
      throw LogError(wrapping: error)
    }
  }

  /// Copies the survivor's snapshot, if there is one, into `target`. The copy has the new cluster's
  /// group ID and configuration, so that joining nodes do not try to contact the old members.
  private func copySnapshot(
    to group: UID, of members: Configuration, in target: any StorageDirectory, uid: UID
  ) throws {
    guard let source = snapshotFile else { return }
    let info = source.info
    let header = SnapshotHeader(
      group: group, uid: uid, name: info.name, configurationIndex: info.configuration.index,
      configuration: members.encoded)
    var writer = SnapshotWriter()
    var executor = DiskExecutor(directory: target)
    try executor.run(writer.begin(header))
    var blocks = source.stateReader
    while let block = try blocks.next() { try executor.run(writer.add(block)) }
    try executor.run(
      writer.finish() + [
        .rename(SnapshotWriter.temporaryFileName, to: info.name.description), .syncDirectory(nil),
      ])
  }
}

/// Writes the log of the new cluster synchronously.
private struct QuorumRecoveryWriter: ~Copyable {
  private var engine: LogEngine
  private var driver: SynchronousDriver
  private let compression: Compression

  init(
    _ opened: OpenedLog, _ options: EngineOptions, in directory: any StorageDirectory, seed: UInt64
  ) {
    engine = LogEngine(opened, options: options, seed: seed)
    driver = SynchronousDriver(directory: directory, onFailure: .reportToEngine)
    compression = options.compression
  }

  mutating func reportWarnings(to reporter: StorageReporter) {
    for warning in engine.drainWarnings() { reporter.report(warning: warning) }
  }

  /// Appends the entries as one batch.
  mutating func append(_ entries: [Entry]) throws {
    let batch = try Batch(encoding: entries, group: engine.group, compression: compression)
    try submit { (engine) throws(LogError) in try engine.append(batch, from: entries[0].index) }
  }

  /// Submits a request to the engine and blocks until it is durable.
  mutating func submit(_ body: (inout LogEngine) throws(LogError) -> Ticket) throws {
    let ticket = try body(&engine)
    try driver.run(&engine, untilDurable: ticket)
  }
}
