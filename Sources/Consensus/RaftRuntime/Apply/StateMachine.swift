public import LogBuffers
public import LogFormat
public import LogStorage
public import RaftNode

/// A log entry that Raft has committed. It is durable on a majority and is never rolled back.
public struct CommittedEntry: Hashable, Sendable {
  /// The entry's index in the log.
  ///
  /// Applications see gaps between indices, because Raft's internal entries are not delivered.
  public var index: LogIndex
  /// The term of the leader that appended the entry.
  public var term: Term
  /// The bytes that the application appended.
  public var payload: Bytes
  /// Whether the state machine's output for this entry is needed on this node.
  ///
  /// If this is `false`, the output is discarded, so the state machine may return a cheap
  /// placeholder. The value differs between nodes and must not affect the replicated state.
  public var isAwaited = false

  /// Creates an entry, for example to unit-test a state machine without a cluster.
  public init(index: LogIndex, term: Term, payload: Bytes, isAwaited: Bool = false) {
    self.index = index
    self.term = term
    self.payload = payload
    self.isAwaited = isAwaited
  }
}

/// Application state that is replicated by applying the same entries, in order, on every node.
///
///     struct Counter: StateMachine {
///       var value = 0
///       mutating func apply(_ entry: CommittedEntry) -> Int {
///         value += 1
///         return value
///       }
///       func capture() -> StateCapture {
///         let value = value
///         return { state in try state.write(Bytes("\(value)")) }
///       }
///       mutating func restore(_ state: inout StateReader) throws {
///         value = Int(try state.readAll().text) ?? 0
///       }
///     }
///
/// A state machine must be deterministic. The effect of an entry may depend only on the entry and
/// the current state, and not on a clock, random numbers or the iteration order of a dictionary.
/// Put timestamps and random values in the payload instead.
///
/// The node calls the state machine serially on a dedicated thread, so it needs no locks and may
/// block. An error from `apply`, `didApplyBatch` or `restore` halts the node. The log stays intact,
/// and the node can be restarted once the cause is fixed.
public protocol StateMachine<Output>: SendableMetatype {
  /// The result of applying an entry, which `ReplicatedLog.perform` returns to its caller.
  associatedtype Output: Sendable

  /// The index of the last entry that the state already reflects when the node starts.
  ///
  /// The default is 0, so the node rebuilds the state from its snapshot and log. A state machine
  /// that persists its own state returns the index that it last saved in `didApplyBatch`.
  var appliedIndex: LogIndex { get }

  /// Applies a committed entry to the state.
  ///
  /// Report an invalid command in the output instead of throwing. Every node applies the same
  /// entry, so throwing would halt the entire cluster.
  ///
  /// - Parameter entry: The next entry in log order.
  /// - Returns: The output for the caller that proposed the entry.
  /// - Throws: Any error, to halt this node.
  mutating func apply(_ entry: CommittedEntry) throws -> Output

  /// Called after a batch of entries has been applied or a snapshot has been restored.
  ///
  /// A state machine that persists its own state makes it durable here. It must save the state and
  /// `index` atomically, or entries could be applied twice after a crash. The default
  /// implementation does nothing.
  ///
  /// - Parameter index: The index of the last entry that the state reflects.
  /// - Throws: Any error, to halt this node.
  mutating func didApplyBatch(at index: LogIndex) throws

  /// Captures the current state for a snapshot.
  ///
  /// No entries are applied during this call, so make only a cheap copy, such as a copy-on-write
  /// value, and serialize it in the returned closure.
  ///
  /// - Returns: A closure that writes the captured state. The node may discard it without calling
  ///   it.
  /// - Throws: Any error, to abandon this snapshot. The node keeps running.
  func capture() throws -> StateCapture

  /// Whether the node may take an automatic snapshot now. The default is `true`.
  ///
  /// A snapshot allows the log to be compacted. Return `false` while the log contains entries that
  /// the application still needs and that the state does not reflect.
  /// `ReplicatedLog.takeSnapshot()` ignores this property.
  var allowsAutomaticSnapshots: Bool { get }

  /// The policy for automatic snapshots, unless `NodeOptions.snapshots` overrides it.
  static var snapshots: SnapshotPolicy { get }

  /// Replaces the entire state with the contents of a snapshot.
  ///
  /// The node calls this method at startup and when it receives a snapshot from a peer, provided
  /// that the snapshot is ahead of the current state. It then calls `didApplyBatch` with the index
  /// of the last entry in the snapshot.
  ///
  /// - Parameter state: The bytes that `capture` produced on this or another node. Each block is
  ///   verified before the reader returns its contents.
  /// - Throws: Any error, to halt this node.
  mutating func restore(_ state: inout StateReader) throws
}

extension StateMachine {
  /// Zero, for a state machine that does not persist its own state.
  public var appliedIndex: LogIndex { 0 }
  /// Always `true`.
  public var allowsAutomaticSnapshots: Bool { true }
  /// Does nothing.
  public mutating func didApplyBatch(at index: LogIndex) throws {}
  /// The default snapshot policy.
  public static var snapshots: SnapshotPolicy { SnapshotPolicy() }
}
