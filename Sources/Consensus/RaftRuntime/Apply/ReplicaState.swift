package import LogFormat
package import LogStorage
package import RaftNode

/// The state that a node derives from committed entries: an application's state machine, or the
/// bookkeeping of a plain replicated log. `Applier` calls it on the state machine's lane.
///
/// An implementation casts waiters to its own types without checking. The casts are safe because
/// one generic class creates both the state and its waiters.
package protocol ReplicaState: AnyObject, Sendable {
  var kind: ReplicaKind { get }
  /// The highest version that the program supports.
  var supportedVersion: Int { get }
  /// `Applier` changes this between batches, and before it restores a snapshot. A state with a
  /// checkpoint saves and loads it there.
  var control: ControlState { get set }

  /// Whether the application supplies the initial state, which must therefore be replicated.
  var hasInitialState: Bool { get }
  /// Throws `NodeError` if the state holds data from before this node's first start.
  func requireNoData() throws
  /// Makes the current state that of a new cluster at `NodeOpener.foundingPosition`.
  func adopt(into group: UID) throws

  /// Loads any state that survived the last run, and returns the index of its last entry.
  ///
  /// `snapshot` opens the node's newest snapshot, if there is one. `epochID` returns the epoch of an
  /// entry in the log, or `nil` unless that began after the snapshot.
  func open(
    group: UID, incarnation: UID, lastIndex: LogIndex, epochID: (LogIndex) throws -> UInt64?,
    snapshot: () throws -> OpenedSnapshot?
  ) throws -> LogIndex

  /// Applies a data entry. Unless this method throws, the state must complete `proposer` by the end
  /// of the batch.
  func apply(_ entry: borrowing Entry, for proposer: AnyProposalWaiter?) throws
  func apply(_ command: RetentionCommand, at index: LogIndex)
  /// Brings the state up to `control.version` from the version before. `index` is that of the last
  /// batch.
  func migrate(after index: LogIndex) throws
  /// See `RecoveryObserver`.
  func didRecover(nonce: UInt64)
  /// Applies entries that have no proposers without decoding them, or returns `false` if the state
  /// needs their payloads.
  func applyWithoutPayloads(_ stored: StoredBatch) throws -> Bool
  func finishBatch(at index: LogIndex) throws
  /// Fails the proposers of the current batch after an error. The state is not used again.
  func abandonBatch(after error: any Error)

  /// Passes the state machine to a reader.
  func complete(_ reader: AnyReadWaiter)

  /// Returns the outcome of the applied command with this idempotency key, if any.
  func record(of key: Bytes) -> IdempotencyTable.Record?

  /// Describes the state after the entry at `index`, which is the last applied entry.
  func summary(at index: LogIndex) -> AppliedState

  func capture() throws -> StateCapture
  /// Captures the state for a comparison, between batches.
  func digest() throws -> StateDigest

  /// Restores a snapshot that ends at `index`, and returns the index of the state's last entry.
  func restore(from reader: StateReader, at index: LogIndex) throws -> LogIndex
}

extension ReplicaState {
  package var supportedVersion: Int { 1 }
  package func migrate(after index: LogIndex) {}
  package func apply(_ command: RetentionCommand, at index: LogIndex) {}
  package func didRecover(nonce: UInt64) {}
  package func requireNoData() {}
  package func record(of key: Bytes) -> IdempotencyTable.Record? { nil }
  package func adopt(into group: UID) {}
  package func open(
    group: UID, incarnation: UID, lastIndex: LogIndex, epochID: (LogIndex) throws -> UInt64?,
    snapshot: () throws -> OpenedSnapshot?
  )
    -> LogIndex
  { 0 }
  package func applyWithoutPayloads(_ stored: StoredBatch) -> Bool { false }
  package func finishBatch(at index: LogIndex) {}
  package func abandonBatch(after error: any Error) {}
}

extension ReplicaState {
  /// Throws unless the program supports the version that is active in `source`.
  func requireSupport(for version: Int, of source: String) throws(StateError) {
    guard version > supportedVersion else { return }
    throw StateError(
      description: "the \(source) needs version \(version) of the state machine, but this program "
        + "supports only version \(supportedVersion); upgrade the program")
  }
}

/// A snapshot whose `StateHeader` has been read.
package typealias OpenedSnapshot = (index: LogIndex, control: ControlState, reader: StateReader)

/// Receives the index and the output of each command that a replica applies, for tests.
package typealias OutputObserver = @Sendable (LogIndex, any Sendable) -> Void

/// The applied index of a `ReplicaState`, and the entries that the state retains.
package struct AppliedState: Sendable {
  package var index: LogIndex
  /// The first index that the log must keep, or `nil` if it need not keep any applied entry.
  package var firstRetained: LogIndex?
  /// Set only for a `RelocatingStateMachine`.
  package var liveData: LiveData?
  /// Set only for a plain replicated log.
  package var retention: RetentionState?
  /// The outcome for the idempotency key that the reader asked for.
  var record: IdempotencyTable.Record?
  /// Set only for a state that is captured for a snapshot.
  package var epochs: EpochHistory?

  /// Entry 1 is never a command, so a state machine cannot keep it from being compacted.
  static let firstCommandIndex: LogIndex = 2
}
