import LogFormat
import LogIO
import LogStorage
import Raft

/// The state that a `Node` lends to its components.
///
/// A component does not step the core, because the resulting effects may need any other component.
/// It returns the event to the node instead.
struct NodeState: ~Copyable {
  /// Makes the decisions of the Raft protocol, from the metadata of the entries.
  var core: RaftCore
  /// Turns appends, votes and compactions into disk jobs.
  var engine: LogEngine
  /// The newest entries, including all that have not been written yet.
  var entryCache: EntryCache
  /// The log reads in flight.
  var fetches = PendingFetches()
  /// The published snapshots, and the local snapshot in progress.
  var snapshots: SnapshotStore
  /// The job queue for snapshots and received files.
  var snapshotLane = SnapshotLane()
  /// See `Node.applied`.
  var applied: LogIndex
  /// The source of snapshot UIDs.
  var random: SplitMix64
  /// The latest time that the driver has passed in.
  var now = Duration.zero
  /// The effects of the current step.
  var effects: [NodeEffect] = []
  /// The first fatal storage error of this step. `Node.pollStorage` passes it to the core.
  var pendingFailure: LogError?

  /// See `Node.entries(from:through:bytesMax:)`.
  func entries(from index: LogIndex, through last: LogIndex, bytesMax: Int) -> EntrySource? {
    if let batches = entryCache.batches(from: index, through: last, bytesMax: bytesMax) {
      return .memory(batches)
    }
    return engine.readRequest(from: index, through: last).map { .disk($0) }
  }

  /// The snapshot to use if the newest one becomes corrupt.
  var fallbackSnapshot: SnapshotName? { snapshots.fallback(logStart: core.terms.firstIndex) }

  mutating func removeObsoleteSnapshots() {
    snapshots.removeObsolete(logStart: core.terms.firstIndex, on: &snapshotLane)
  }

  /// Starts to write the snapshot at index 0, unless another snapshot is in progress.
  mutating func writeInitialSnapshot(_ configuration: Configuration) {
    guard !snapshots.isTaking, core.roleKind != .halted else { return }
    let header = SnapshotHeader(
      group: engine.group, uid: UID(using: &random), name: SnapshotName(index: 0, term: 0),
      configurationIndex: 0, configuration: configuration.encoded)
    var writer = SnapshotWriter()
    let steps = writer.begin(header) + writer.finish()
    let info = SnapshotInfo(
      position: LogPosition(),
      configuration: ConfigurationEntry(index: 0, configuration: configuration), uid: header.uid,
      bytes: writer.bytes)
    snapshots.begin(info)
    let staged = StagedSnapshot(info: info, origin: .local, file: SnapshotWriter.temporaryFileName)
    snapshotLane.append(steps, for: .stageSnapshot(staged))
  }

  mutating func report(_ report: NodeReport) { effects.append(.report(report)) }

  /// Sends a repair message, bypassing the core.
  ///
  /// The message carries the term stored on disk, because the core's term may not be durable yet.
  /// Peers remember the terms that they receive. If this node restarted with a lower term than it
  /// had sent, it would appear to have lost its hard state and would halt.
  mutating func send(_ message: Message, _ batches: [Batch] = [], to peer: NodeID) {
    let envelope = Envelope(from: core.id, to: peer, term: engine.hardState.term, message)
    effects.append(.send(Packet(envelope, batches: batches)))
  }

  /// Submits a request to the engine and returns its ticket, or `nil` if the engine rejects it.
  ///
  /// The core has already validated the request, so a rejection is treated as a storage failure.
  /// For example, a poisoned log rejects every request.
  @discardableResult
  mutating func submit(_ body: (inout LogEngine) throws(LogError) -> Ticket) -> Ticket? {
    do throws(LogError) {
      return try body(&engine)
    } catch {
      pendingFailure = pendingFailure ?? error
      return nil
    }
  }

  /// Runs `body`, which decodes batches that have already been validated.
  ///
  /// A decoding error can only mean memory corruption. In that case the result is `nil`, and the
  /// node halts as it does after a storage failure.
  mutating func haltingOnCorruption<T>(_ body: () throws(FormatError) -> T) -> T? {
    do throws(FormatError) {
      return try body()
    } catch {
      pendingFailure =
        pendingFailure
        ?? LogError(
          .corrupt,
          "a validated batch was corrupted in memory (\(error.message)); test this host's memory")
      return nil
    }
  }
}
