// NodeOpener: from a directory to a node: the log is recovered, a snapshot that it is behind is installed,
// and what the core has to know is read.
//
// What must always hold: whoever opens holds the directory's lock; nothing that a power cut can take away
// counts as recovered.

import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery
public import LogStorage
public import Raft

/// What a node is opened with.
public struct NodeOptions: Sendable {
  public var raft = RaftOptions()
  public var engine = EngineOptions()
  /// Nil for what suits the state machine.
  public var snapshots: SnapshotPolicy?
  /// In this time every byte of the log and of the newest snapshot is read once, so that what rots is found while others
  /// still have it; nil for never.
  public var scrubCycle: Duration? = .seconds(24 * 3600)
  /// A follower that lacks a sealed segment is sent the file, if that has so many bytes, and else its entries.
  public var shippedBytesMin = 4 << 20

  public init() {
    // All members come to such a write at the same time, and whoever has asked for something waits for most of them.
    engine.zerosAheadBytes = 64 << 10
    // Each message wakes a thread there, and its answer one here.
    raft.commitDelay = .milliseconds(3)
  }
}

/// A node that was opened, before its state machine has anything.
package struct OpenedNode: ~Copyable {
  package let id: NodeID
  package let incarnation: UID
  package let options: NodeOptions
  /// The snapshot that the state machine begins with; nil for an empty one.
  package let snapshot: SnapshotFile?
  var engine: LogEngine
  let base: ConfigurationEntry
  let configurations: [ConfigurationEntry]
  let older: [SnapshotName]
  /// Those that were passed over.
  package let damagedSnapshots: [DamagedSnapshot]

  /// The last entry that the snapshot holds.
  package var snapshotIndex: LogIndex { snapshot?.info.position.index ?? 0 }

  /// The node, once its state machine stands at `applied`: at the snapshot's index, or behind it if it
  /// keeps its state.
  ///
  /// - Parameters:
  ///   - applied: the last entry that the state machine's state has in it.
  ///   - seed: what names and election timeouts are drawn from.
  ///   - now: a monotonic time, on the scale of `Node.step`.
  package consuming func start(applied: LogIndex, seed: UInt64, at now: Duration) -> Node {
    let info = snapshotIndex > 0 ? snapshot?.info : nil
    let recovered = RecoveredState(
      id: id, incarnation: incarnation, boot: engine.boot, hardState: engine.hardState,
      terms: engine.terms, snapshot: info, base: base, configurations: configurations,
      applied: applied, mark: engine.mark)
    var raft = options.raft
    // Beside a longer one the log could keep nothing that it needs.
    if let cap = engine.options.bytesMax {
      raft.segmentBytesMax = min(raft.segmentBytesMax, cap / 4)
    }
    let core = RaftCore(recovered, options: raft, seed: seed, at: now)
    let shelf = SnapshotStore(newest: snapshot?.info, older: older)
    return Node(
      core: core, engine: engine, snapshots: shelf, options: options, applied: applied,
      seed: seed ^ 0x9E37_79B9_7F4A_7C15)
  }
}

package enum NodeOpener {
  /// Opens the node in `directory`; a directory without a log becomes that of a node that knows nobody.
  ///
  /// - Parameters:
  ///   - id: which node it is.
  ///   - directory: where its log and its snapshots are.
  ///   - group: the group that the directory must belong to.
  ///   - options: sizes, modes and timeouts.
  ///   - seed: what names are drawn from.
  ///   - reporter: Receives the recovery findings and tolerated I/O errors.
  /// - Throws: `LogError`: what `LogOpener.open` throws, `damaged` or `storage` for a snapshot, and
  ///   `invalidOptions` for a sync mode that acknowledges what a power cut may take back.
  package static func open(
    _ id: NodeID, _ directory: any StorageDirectory, group: UID, options: NodeOptions, seed: UInt64,
    reporter: StorageReporter
  ) throws(LogError) -> OpenedNode {
    guard options.engine.syncMode == .always else {
      throw LogError(
        .invalidOptions,
        "a member of a group syncs before it answers: others count on what it says. Leave the sync "
          + "mode at `always`")
    }
    let snapshots = try SnapshotSelector(group: group, in: directory)
    let plan = try LogOpener.open(
      directory, options: options.engine, group: group, isMember: true, seed: seed,
      reporter: reporter)
    var engine = LogEngine(plan.opened, options: options.engine, seed: seed ^ 0xD1B5_4A32)
    let snapshot = snapshots.newest
    if let info = snapshot?.info { try install(info, &engine, directory) }
    for warning in engine.drainWarnings() { reporter.report(warning: warning) }
    let (base, configurations) = try configurations(engine, snapshot?.info, directory)
    return OpenedNode(
      id: id, incarnation: plan.opened.manifest.incarnation, options: options, snapshot: snapshot,
      engine: engine, base: base, configurations: configurations, older: snapshots.older,
      damagedSnapshots: snapshots.damaged)
  }

  /// Makes the directory's node a member: its first snapshot, of no entry, says of what group. It was
  /// opened before as that of a node that knows nobody, so that it has an incarnation.
  ///
  /// - Throws: `LogError`: `foreign` for a directory of another group, `unexpectedIndex` for one that
  ///   belongs to a group already, `storage` if it cannot be written.
  package static func found(
    _ configuration: Configuration, group: UID, uid: UID, in directory: any StorageDirectory
  ) throws(LogError) {
    try requireUnfounded(directory, group)
    let name = SnapshotName(index: 0, term: 0)
    let header = SnapshotHeader(
      group: group, uid: uid, name: name, configurationIndex: 0,
      configuration: configuration.encoded)
    var scribe = SnapshotWriter()
    var executor = DiskExecutor(directory: directory)
    do throws(StorageError) {
      try executor.run(
        scribe.begin(header) + scribe.finish() + [
          .rename(SnapshotWriter.file, to: name.description), .syncDirectory(nil),
        ])
    } catch {
      throw LogError(error)
    }
  }

  /// Who has members already does not get others: it would count other majorities than they do.
  private static func requireUnfounded(
    _ directory: any StorageDirectory, _ group: UID
  ) throws(LogError) {
    let evidence: DirectoryEvidence
    do throws(StorageError) {
      evidence = try DirectoryEvidence.gather(directory)
    } catch {
      throw LogError(error)
    }
    guard let state = evidence.manifest?.state, state.group == group else {
      throw LogError(.foreign, "\(directory.path) holds no log of group \(group)")
    }
    let isEmpty = state.firstIndex == 1 && evidence.segments.allSatisfy(\.isEmpty)
    guard isEmpty, !evidence.hasSnapshot else {
      throw LogError(
        .unexpectedIndex,
        "\(directory.path) belongs to a group already: one that is to join another is begun anew")
    }
  }

  /// A snapshot that the log ends before, or contradicts, came from the leader, and a crash came before
  /// the log began behind it: that is done now.
  private static func install(
    _ info: SnapshotInfo, _ engine: inout LogEngine, _ directory: any StorageDirectory
  ) throws(LogError) {
    let position = info.position
    guard position.index >= engine.firstIndex,
      engine.terms.term(at: position.index) != position.term
    else { return }
    let ticket = try engine.reset(after: position.index, of: position.term)
    var driver = SynchronousDriver(directory: directory, onFailure: .abort)
    try driver.run(&engine, untilDurable: ticket)
  }

  /// The configuration before the log's first entry, and those in the log.
  private static func configurations(
    _ engine: borrowing LogEngine, _ info: SnapshotInfo?, _ directory: any StorageDirectory
  ) throws(LogError) -> (ConfigurationEntry, [ConfigurationEntry]) {
    let known = info?.configuration ?? ConfigurationEntry(index: 0, configuration: Configuration())
    let compacted = engine.firstIndex - 1
    // What was in force before a configuration that is committed is never in force again: the snapshot's
    // stands in for it.
    let base = ConfigurationEntry(
      index: min(known.index, compacted), configuration: known.configuration)
    var found = known.index > compacted ? [known] : []
    // Up to the snapshot's last entry the one that it names is the newest.
    var next = max(engine.firstIndex, (info?.position.index ?? 0) + 1)
    let index = BatchIndex()
    while next <= engine.lastIndex, let place = engine.place(of: next) {
      for stored in try place.read(bytesMax: 1 << 20, in: directory, index) {
        found += try configurations(in: stored)
        next = stored.indices.upperBound + 1
      }
    }
    return (base, found)
  }

  private static func configurations(
    in stored: StoredBatch
  ) throws(LogError) -> [ConfigurationEntry] {
    do throws(FormatError) {
      var found: [ConfigurationEntry] = []
      for (i, row) in try stored.batch.rows().enumerated() where row.kind == .configuration {
        let index = stored.batch.header.firstIndex + LogIndex(i)
        guard stored.indices.contains(index) else { continue }
        let entry = try stored.batch.entries(in: index...index)[0]
        found.append(
          ConfigurationEntry(
            index: index, configuration: try Configuration(decoding: entry.payload.span)))
      }
      return found
    } catch {
      throw LogError(
        .damaged, "a configuration in entries \(stored.indices) does not decode: \(error.message)")
    }
  }
}
