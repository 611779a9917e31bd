public import LogFormat
package import Raft

/// The reason that a request to a replicated log failed.
///
/// Check `mayHaveTakenEffect` before retrying a write. If it is `true`, a retry could apply the
/// write twice, unless the write has an idempotency key or a condition.
public struct ReplicatedLogError: Error, Hashable, Sendable, CustomStringConvertible {
  /// A category of failure. Future versions may add codes, so a `switch` needs a `default` case.
  public struct Code: Hashable, Sendable, CustomStringConvertible {
    /// The name of the code.
    public let description: String

    /// No leader accepted the request within `NodeConfiguration.requestTimeout`, this node
    /// cannot serve it (see `unreadiness`), or it must be made on the leader and this node is a
    /// follower. It had no effect and can be retried.
    public static let notLeader = Code(description: "notLeader")
    /// Too many requests are pending. The request had no effect; retry after some have completed.
    public static let overloaded = Code(description: "overloaded")
    /// The request's fence is not the current term. The request had no effect.
    public static let fenced = Code(description: "fenced")
    /// The condition of a conditional append does not hold; see `lastIndex`. Nothing was appended.
    public static let unexpectedIndex = Code(description: "unexpectedIndex")
    /// The request may have taken effect, or may still do so. Retrying an append can duplicate its
    /// entries.
    public static let unknownOutcome = Code(description: "unknownOutcome")
    /// The entry is committed, but the state machine's output is not available on this node.
    ///
    /// For example, the node stopped before applying the entry, or received it as part of a
    /// snapshot. A command that repeats an idempotency key fails with this code if the original
    /// output is no longer cached.
    public static let unknownOutput = Code(description: "unknownOutput")
    /// An entry, or the entire append, exceeds a size limit. The request had no effect.
    public static let tooLarge = Code(description: "tooLarge")
    /// An argument is invalid, or the membership change or leadership transfer is not possible in
    /// the current configuration. The request had no effect.
    public static let invalidRequest = Code(description: "invalidRequest")
    /// The command needs a version of the state machine that is not active yet. It had no effect.
    public static let inactiveVersion = Code(description: "inactiveVersion")
    /// The requested entries are no longer retained; see `firstIndex`.
    public static let trimmed = Code(description: "trimmed")
    /// A position is beyond the cluster's commit index, so it did not come from this log.
    public static let outOfRange = Code(description: "outOfRange")
    /// A read waited in vain for the entry at `index`; see `ReadConsistency.applied(through:)`.
    public static let indexNotReached = Code(description: "indexNotReached")
    /// The node was stopped or has failed. If it failed, `ClusterNode.run()` throws the cause.
    public static let stopped = Code(description: "stopped")
    /// A disk is full or has failed, stored entries are corrupt, or a snapshot could not be taken.
    public static let storage = Code(description: "storage")
    /// `ClusterNode.run()` was not called within `NodeConfiguration.requestTimeout`.
    public static let notRunning = Code(description: "notRunning")
    /// The codec cannot encode a value, or cannot decode the entry at `index`.
    public static let codec = Code(description: "codec")
    /// The calling task was cancelled. If it was cancelled before the call, the request had no
    /// effect.
    public static let cancelled = Code(description: "cancelled")
  }

  private struct Fields: Hashable {
    var code: Code
    var message: String
    var leader: NodeID?
    var index, firstIndex, lastIndex: LogIndex?
    var nodeError: NodeError?
    var unreadiness: Readiness.Reason?
    var mayHaveTakenEffect = false
    var isDuringTransfer = false
    var isLackOfSpace = false
    var isOutputEvicted = false
  }

  /// Boxes the fields, because every request's result and stack frames have space for an error.
  private indirect enum Storage: Hashable { case boxed(Fields) }

  private var storage: Storage
  private var fields: Fields {
    get {
      switch storage {
      case .boxed(let fields): fields
      }
    }
    set { storage = .boxed(newValue) }
  }

  /// The category of the failure.
  public var code: Code { fields.code }
  /// A human-readable explanation, with a remedy if there is one. The wording may change.
  public var message: String { fields.message }
  /// The node that is believed to be the leader, if the code is `notLeader` and a leader is known.
  public var leader: NodeID? { fields.leader }
  /// The index of the leader's last entry, if the code is `unexpectedIndex`. That entry may not be
  /// committed yet.
  public var lastIndex: LogIndex? { fields.lastIndex }
  /// The index from which entries can still be read, if the code is `trimmed`.
  public var firstIndex: LogIndex? { fields.firstIndex }
  /// The index of the entry concerned, if the code is `unknownOutput` or `indexNotReached`, or if
  /// decoding failed.
  public var index: LogIndex? { fields.index }
  /// The reason that the node failed, if it has stopped and `run()` throws a `NodeError`.
  public var nodeError: NodeError? { fields.nodeError }
  /// The reason that the node is not ready, if the code is `notLeader` and that is the cause.
  public var unreadiness: Readiness.Reason? { fields.unreadiness }
  /// True if the node was removed from its cluster, so that a retry on it cannot succeed.
  package var isFromRemovedNode: Bool { fields.unreadiness == .removed }
  /// Whether a write may have been committed despite the error, or may still be.
  public var mayHaveTakenEffect: Bool { fields.mayHaveTakenEffect }
  /// True if `leader` is the target of a leadership transfer that may still fail.
  var isDuringTransfer: Bool { fields.isDuringTransfer }
  /// True if the leader rejected the request for lack of space. It is `overloaded` if waiting helps.
  package var isLackOfSpace: Bool { fields.isLackOfSpace }
  /// True if the code is `unknownOutput` and a retry with the same idempotency key cannot help.
  package var isOutputEvicted: Bool { fields.isOutputEvicted }

  package init(_ code: Code, _ message: String, leader: NodeID? = nil, index: LogIndex? = nil) {
    let isUncertain = code == .unknownOutcome || code == .unknownOutput || code == .cancelled
    storage = .boxed(
      Fields(
        code: code, message: message, leader: leader, index: index, mayHaveTakenEffect: isUncertain)
    )
  }

  /// The same text as `message`.
  public var description: String { message }
}

extension ReplicatedLogError {
  package static let unknownOutcome = ReplicatedLogError(
    .unknownOutcome,
    "outcome unknown: the request may have been committed; check whether it took "
      + "effect before retrying")
  package static let stopped = ReplicatedLogError(.stopped, "the node was stopped")
  package static let cancelled = ReplicatedLogError(
    .cancelled, "the task was cancelled; the request may still take effect")

  package static var cancelledBeforeStart: ReplicatedLogError {
    var error = ReplicatedLogError(.cancelled, "the task was cancelled; the request had no effect")
    error.fields.mayHaveTakenEffect = false
    return error
  }

  package static func nodeFailed(_ cause: any Error) -> ReplicatedLogError {
    var error = ReplicatedLogError(.stopped, "the node has failed: \(cause)")
    error.fields.nodeError = cause as? NodeError
    return error
  }

  /// Returns this error with the failure of its node added to the message.
  package func adding(_ cause: any Error) -> ReplicatedLogError {
    var error = self
    error.fields.message += "; the node has failed: \(cause)"
    error.fields.nodeError = cause as? NodeError
    return error
  }

  /// Creates the error for a request that had no effect because the node is not ready.
  init(_ readiness: Readiness) {
    self.init(.notLeader, readiness.message)
    fields.unreadiness = readiness.reason
  }

  static let readerStalled = ReplicatedLogError(
    Readiness(.diskStalled, "a read of the log is blocked; check this node's disk"))
  static let stateMachineStalled = ReplicatedLogError(
    Readiness(.stateMachineStalled, "the state machine, or a read of the log for it, is blocked"))

  static let noDigest = ReplicatedLogError(
    .invalidRequest, "the state machine has no digest; implement digest() to compare replicas")

  static let starting = ReplicatedLogError(
    .notLeader,
    "the node is still recovering its log or forming its cluster; a new cluster forms only when "
      + "all initial members are running")

  package static func trimmed(_ index: LogIndex, firstIndex: LogIndex) -> ReplicatedLogError {
    var error = ReplicatedLogError(
      .trimmed, "entry \(index) is no longer retained; read from index \(firstIndex) or later")
    error.fields.firstIndex = firstIndex
    return error
  }

  static func outputNotCached(at index: LogIndex) -> ReplicatedLogError {
    var error = ReplicatedLogError(
      .unknownOutput,
      "a command with this idempotency key was applied at index \(index), and its output is not "
        + "cached; the command was not applied again", index: index)
    error.fields.isOutputEvicted = true
    return error
  }

  static func indexNotReached(_ index: LogIndex, last: LogIndex) -> ReplicatedLogError {
    ReplicatedLogError(
      .indexNotReached,
      "this node has the committed entries through \(last), and entry \(index) did not arrive in "
        + "time; retry, use a linearizable read, or check that the index is from this cluster",
      index: index)
  }

  static let notReplicating = ReplicatedLogError(
    .notLeader,
    "this node is not receiving committed entries; it may be partitioned, no longer a member, "
      + "or waiting for disk space or the repair of a corrupt entry")

  static func transferTimedOut(to target: NodeID) -> ReplicatedLogError {
    ReplicatedLogError(
      .unknownOutcome,
      "leadership transfer to node \(target) timed out and this node is still the leader; "
        + "the target may be down, or may still take over"
    )
  }

  static func transferUnconfirmed(to target: NodeID) -> ReplicatedLogError {
    ReplicatedLogError(
      .unknownOutcome,
      "this node stepped down, but node \(target) is not known to have taken over; "
        + "check which node is the leader")
  }

  static func outputUnknown(at index: LogIndex) -> ReplicatedLogError {
    ReplicatedLogError(
      .unknownOutput,
      "entry \(index) is committed, but the state machine's output is not available on this node",
      index: index)
  }

  package init(_ rejection: RejectionReason) {
    switch rejection {
    case .notLeader(let hint):
      self.init(
        .notLeader,
        hint.map { "node \($0) is the leader; send the request to it" }
          ?? "no leader is known; check that this node is a member and can reach a majority, or "
          + "all initial members if the cluster is new",
        leader: hint)
    case .transferring(let target):
      self.init(.notLeader, "leadership is being transferred to node \(target)", leader: target)
      fields.isDuringTransfer = true
    case .leaderNotReady:
      self.init(.notLeader, "the leader is waiting for a majority to catch up; retry later")
    case .timedOut: self.init(.notLeader, "the read timed out before leadership was confirmed")
    case .overloaded(let waiting, let limit, let unit):
      self.init(
        .overloaded, "overloaded: \(waiting) \(unit.rawValue) pending (limit \(limit)); retry later"
      )
    case .fenced(let current):
      self.init(.fenced, "the fence does not match the current term \(current)")
    case .unexpectedIndex(let last):
      self.init(
        .unexpectedIndex,
        "the last entry has index \(last), not the expected index; nothing was appended")
      fields.lastIndex = last
    case .tooLarge(let bytes, let limit):
      self.init(.tooLarge, "entry or append too large: \(bytes) bytes (limit \(limit))")
    case .tooManyEntries(let entries, let limit):
      self.init(.tooLarge, "append too large: \(entries) entries (limit \(limit)); split it")
    case .noSpace:
      self.init(
        .storage,
        "the disk or the log quota is full on the leader or a majority; delete data or add space")
      fields.isLackOfSpace = true
    case .reclaimingSpace:
      self.init(.overloaded, "the cluster is freeing disk space for the request; retry later")
      fields.isLackOfSpace = true
    case .tooLargeForDisk(let bytes, let limit):
      self.init(
        .tooLarge,
        "request too large for the disks: \(bytes) bytes (limit \(limit)); split it, or use disks "
          + "and quotas of at least 70 times its size")
      fields.isLackOfSpace = true
    case .halted(.storage(let fault)): self.init(.storage, "\(HaltReason.storage(fault))")
    case .halted(let reason): self.init(.stopped, "\(reason)")
    case .changePending(let index):
      self.init(
        .invalidRequest, "the membership change at index \(index) is still pending; retry later")
    case .invalidChange(let error): self.init(.invalidRequest, "\(error)")
    case .noSuchVoter(let id):
      self.init(.invalidRequest, "node \(id) is not a voter, or is already the leader")
    case .malformed: self.init(.invalidRequest, "an append must contain at least one entry")
    }
  }
}
