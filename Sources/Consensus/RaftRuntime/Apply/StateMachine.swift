// StateMachine: what a replicated log drives: the same entries in the same order, on every node.
//
// What must always hold: what it does depends on its state and on the entry, and on nothing else: no clock, no
// chance, no order of a dictionary.

public import LogBuffers
public import LogFormat
public import RaftNode

/// An entry that a majority has on its disks: nothing takes it back.
public struct CommittedEntry: Hashable, Sendable {
  public var index: LogIndex
  /// The term in which it was appended.
  public var term: Term
  public var payload: Bytes
  /// True if somebody waits on this node for what the state machine makes of it: an output that is long in the making
  /// can be left out otherwise. The state must not depend on it.
  public var isAwaited = false

  /// For tests of a state machine by itself.
  public init(index: LogIndex, term: Term, payload: Bytes, isAwaited: Bool = false) {
    self.index = index
    self.term = term
    self.payload = payload
    self.isAwaited = isAwaited
  }
}

/// A state that entries build.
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
/// It runs on a thread of its own, and may block. What it throws ends the node: the log is whole, and the node
/// goes on from there once the machine is mended.
public protocol StateMachine<Output>: SendableMetatype {
  /// What an entry gives back to whoever appended it.
  associatedtype Output: Sendable

  /// The last entry whose effect it has when the node starts: 0, unless it keeps its state by itself.
  var appliedIndex: LogIndex { get }

  mutating func apply(_ entry: CommittedEntry) throws -> Output

  /// A group of entries is applied, the last of them this one, or a state was taken that has them. Whoever keeps the
  /// state on a disk makes it durable here, and the index with it: in one step, or a crash has entries applied twice.
  mutating func didApplyBatch(at index: LogIndex) throws

  /// The state as it is now, to be written while the machine goes on: this is to be quick.
  func capture() throws -> StateCapture

  /// False while there are entries that the state has nothing of, and that somebody may want to read in the log: then
  /// snapshots are taken, and entries let go, only when somebody asks for it.
  var allowsAutomaticSnapshots: Bool { get }

  /// When nodes take snapshots of it by themselves, unless their settings say otherwise.
  static var snapshots: SnapshotPolicy { get }

  /// Takes a state in place of its own: what another node's `capture` wrote, or this one's in an earlier life.
  /// `didApplyBatch` follows, with the last entry that is in it. Each block was found to be whole before it is given out.
  mutating func restore(_ state: inout StateReader) throws
}

extension StateMachine {
  public var appliedIndex: LogIndex { 0 }
  public var allowsAutomaticSnapshots: Bool { true }
  public mutating func didApplyBatch(at index: LogIndex) throws {}
  public static var snapshots: SnapshotPolicy { SnapshotPolicy() }
}

/// Writes a state that was captured; on another thread, while the machine goes on.
public typealias StateCapture = @Sendable (inout StateWriter) throws -> Void
