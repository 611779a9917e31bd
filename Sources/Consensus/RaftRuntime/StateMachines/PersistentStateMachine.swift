public import LogFormat
public import LogStorage

/// State in a database that is replicated by applying the same commands, in order, on every node.
///
/// Each node has its own database, which must be empty when the node first starts, unless the node
/// founds a cluster by itself. The state machine stores a `Checkpoint` in the same transaction as
/// the effects of each batch. After a restart, the node continues from that checkpoint, so each
/// command takes effect exactly once.
///
/// Like a `StateMachine`, it must be deterministic, and only `apply`, `migrate` and `restore` may
/// change the database.
///
/// The node calls one of these methods at a time, in a task on a dedicated thread, so they may
/// block. They must not wait for requests to the node. A shutdown waits for the current call. Reads
/// and snapshot writes run concurrently with them.
public protocol PersistentStateMachine<Command, Output>: StateMachineProtocol, Sendable {
  /// A request to change the state, which is stored in the log.
  associatedtype Command
  /// The result of a command.
  associatedtype Output

  /// Returns all checkpoint rows in the database, or `nil` if there are none.
  ///
  /// - Throws: Any error, to halt this node.
  func lastCheckpoint() async throws -> Checkpoint?

  /// Returns whether the database holds anything that a newly created one does not.
  ///
  /// The node calls this method at startup if the database has no checkpoint. The sole founder of
  /// a cluster adopts such data as the initial state. Any other node fails with
  /// `NodeError.Code.foreignDatabase`, and leaves the database untouched.
  ///
  /// - Throws: Any error, to halt this node.
  func hasData() async throws -> Bool

  /// Applies committed commands and saves `batch.checkpoint(outputs)`, in one transaction.
  ///
  /// Callers receive their outputs after this method returns. The transaction must be atomic but
  /// need not be synced, because the node replays the commands that a power failure undoes.
  ///
  /// - Parameter batch: The next commands in log order. It may be empty, and its checkpoint must
  ///   still be saved. Nodes divide the log into batches differently.
  /// - Returns: One output for each command, in order.
  /// - Throws: Any error, to halt this node. Report an invalid command in its output instead.
  func apply(_ batch: CommandBatch<Command, Output>) async throws -> [Output]

  /// Converts the database from the previous version and saves `checkpoint`, in one transaction.
  ///
  /// The default only saves the checkpoint. See `StateMachine.migrate(to:)`.
  ///
  /// - Parameters:
  ///   - version: The version that becomes active, from 2.
  ///   - checkpoint: The rows to insert or replace.
  /// - Throws: Any error, to halt this node. The migration runs again after a restart.
  func migrate(to version: Int, checkpoint: Checkpoint) async throws

  /// Captures the database, including the checkpoint rows, for a snapshot.
  ///
  /// No commands are applied during this call, so only begin a read transaction here, and copy the
  /// data in the returned closure.
  ///
  /// - Returns: A closure that writes the database as of this call. The node may discard it without
  ///   calling it.
  /// - Throws: Any error, to abandon this snapshot. The node keeps running, unless it is founding a
  ///   cluster and needs the snapshot to replicate the initial state.
  func snapshot() async throws -> StateCapture

  /// Atomically replaces the entire database, including the checkpoint rows, with a snapshot.
  ///
  /// In an actor, declare this method `nonisolated(nonsending)`, because the reader is not `Sendable`.
  ///
  /// - Parameter reader: The bytes that `snapshot()` produced on this or another node.
  /// - Throws: Any error, to halt this node.
  func restore(from reader: inout StateReader) async throws

  /// Captures the database for `ClusterNode.verifyReplicas()`. The default throws.
  ///
  /// No commands are applied during this call, so only begin a read transaction here. Leave out the
  /// checkpoint rows, which can differ between equal replicas.
  ///
  /// - Returns: A closure that feeds the rows as of this call to a hasher, in a defined order. The
  ///   node may discard it without calling it.
  /// - Throws: Any error, to give no answer in this comparison. The node keeps running.
  func digest() async throws -> StateDigest

  /// Returns the index of the oldest command that the log must keep. The default, `nil`, keeps
  /// none.
  ///
  /// The node calls this method after each batch. See `StateMachine.firstRetainedIndex`.
  func firstRetainedIndex() async throws -> LogIndex?
}

extension PersistentStateMachine {
  /// Saves the checkpoint by applying an empty batch.
  ///
  /// - Parameters:
  ///   - version: The version that becomes active.
  ///   - checkpoint: The rows to insert or replace.
  public func migrate(to version: Int, checkpoint: Checkpoint) async throws {
    _ = try await apply(CommandBatch(version: version, elements: []) { _ in checkpoint })
  }

  /// Returns `nil`, so the log is compacted after each snapshot.
  public func firstRetainedIndex() async throws -> LogIndex? { nil }

  /// Always throws, because the files of equal databases can differ.
  public func digest() async throws -> StateDigest { throw ReplicatedLogError.noDigest }
}
