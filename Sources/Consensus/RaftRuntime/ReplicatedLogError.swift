// ReplicatedLogError: why a replicated log did not do what it was asked, and whether it may have all the same.

public import LogFormat
package import Raft

public struct ReplicatedLogError: Error, Hashable, Sendable, CustomStringConvertible {
  /// The kinds of failure; more may come, so a switch over them needs a default.
  public struct Code: Hashable, Sendable, CustomStringConvertible {
    public let description: String

    /// No leader accepted the request within `ReplicatedLogOptions.leaderTimeout`, or the request must be
    /// made on the leader and this node is a follower. It had no effect and can be retried.
    public static let notLeader = Code(description: "notLeader")
    /// Too much waits already: nothing was done. Ask again when some of it has its answer.
    public static let overloaded = Code(description: "overloaded")
    /// The term is another one than was asked for: nothing was done.
    public static let fenced = Code(description: "fenced")
    /// The entry may be in the log, now or later, or never: whoever appends it again may have it twice.
    public static let unknownOutcome = Code(description: "unknownOutcome")
    /// The entry is committed, and what the state machine made of it is not known here.
    public static let unknownOutput = Code(description: "unknownOutput")
    /// An entry, or all of them together, have more bytes than the log takes.
    public static let tooLarge = Code(description: "tooLarge")
    /// The change of members, or the member that was named, is not possible.
    public static let invalidRequest = Code(description: "invalidRequest")
    /// The entries that were asked for were compacted away: a snapshot has their place.
    public static let compacted = Code(description: "compacted")
    /// The node was stopped, or has halted; `run` says why.
    public static let stopped = Code(description: "stopped")
    /// A disk is full or failed.
    public static let storage = Code(description: "storage")
    /// The session is gone, and with it what is known of its requests: the last one may have been done.
    public static let sessionExpired = Code(description: "sessionExpired")
    /// The task that waited was cancelled; what it asked for may be done all the same.
    public static let cancelled = Code(description: "cancelled")
  }

  public let code: Code
  /// What happened, and what to do.
  public let message: String
  /// The node that may lead, of `notLeader`.
  public let leader: NodeID?
  /// True if `leader` is the target of a leadership transfer that may still fail.
  private(set) var isDuringTransfer = false

  package init(_ code: Code, _ message: String, leader: NodeID? = nil) {
    self.code = code
    self.message = message
    self.leader = leader
  }

  public var description: String { message }
}

extension ReplicatedLogError {
  package static let unknownOutcome = ReplicatedLogError(
    .unknownOutcome,
    "nobody can say whether this is in the log: the leader was lost before it answered. Read before "
      + "trying again")
  static let stopped = ReplicatedLogError(.stopped, "the node was stopped")
  package static let cancelled = ReplicatedLogError(
    .cancelled, "the task was cancelled; what it asked for may be done all the same")

  package static func sessionExpired(_ id: UInt64) -> ReplicatedLogError {
    ReplicatedLogError(
      .sessionExpired,
      "session \(id) was not used for too long: nobody can say whether this was done. Begin another one"
    )
  }

  static let behind = ReplicatedLogError(
    .notLeader, "this node does not hear what is committed: it is cut off, or no member any more")

  static func notTaken(by target: NodeID) -> ReplicatedLogError {
    ReplicatedLogError(
      .unknownOutcome,
      "node \(target) did not take over in time, and this one leads on; it may be down, or do so yet"
    )
  }

  static func outputUnknown(at index: LogIndex) -> ReplicatedLogError {
    ReplicatedLogError(
      .unknownOutput,
      "it is committed as entry \(index), and what the state machine made of it is not known here")
  }

  package init(_ refusal: RejectionReason) {
    switch refusal {
    case .notLeader(let hint):
      self.init(
        .notLeader,
        hint.map { "node \($0) leads: ask it" }
          ?? "no leader is known; check that this node is a member and can reach a majority",
        leader: hint)
    case .transferring(let target):
      self.init(.notLeader, "leadership is being handed to node \(target)", leader: target)
      isDuringTransfer = true
    case .leaderNotReady: self.init(.notLeader, "the leader has only just been elected")
    case .timedOut: self.init(.notLeader, "the leader did not answer in time")
    case .overloaded(let waiting, let limit, let unit):
      self.init(
        .overloaded, "overloaded: \(waiting) \(unit.rawValue) pending (limit \(limit)); retry later"
      )
    case .fenced(let current): self.init(.fenced, "the term is \(current)")
    case .tooLarge(let bytes, let limit):
      self.init(.tooLarge, "\(bytes) bytes, and the log takes \(limit)")
    case .tooManyEntries(let entries, let limit):
      self.init(.tooLarge, "\(entries) entries together, and the log takes \(limit)")
    case .noSpace: self.init(.storage, "the leader's disk is full: make room there")
    case .halted(.storage(let fault)): self.init(.storage, "\(HaltReason.storage(fault))")
    case .halted(let reason): self.init(.stopped, "\(reason)")
    case .changePending(let index):
      self.init(.invalidRequest, "another change of members, entry \(index), is not committed yet")
    case .invalidChange(let error): self.init(.invalidRequest, "\(error)")
    case .noSuchVoter(let id):
      self.init(.invalidRequest, "node \(id) is no voter of the group, or leads already")
    case .malformed: self.init(.invalidRequest, "no entries were given")
    }
  }
}
