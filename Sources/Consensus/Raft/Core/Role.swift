import LogFormat

/// A node's current role and the state that exists only in that role.
///
/// `Follower` and `Leader` are large, so they are passed by address; see `PassByAddress`.
enum Role: ~Copyable {
  case follower(Follower)
  /// Runs a pre-vote without incrementing the term.
  case preCandidate(Campaign)
  case candidate(Campaign)
  case leader(Leader)
  case halted(Halted)

  var kind: RoleKind {
    switch self {
    case .follower: .follower
    case .preCandidate: .preCandidate
    case .candidate: .candidate
    case .leader: .leader
    case .halted: .halted
    }
  }

  /// The time at which the role's next timer fires.
  var deadline: Duration? {
    switch self {
    case .follower(let follower): follower.deadline
    case .preCandidate(let campaign): campaign.deadline
    case .candidate(let campaign): campaign.deadline
    case .leader(let leader): leader.deadline
    case .halted: nil
    }
  }
}

/// The state of a node that has stopped participating in the protocol.
struct Halted: ~Copyable {
  let reason: HaltReason
}

extension Role {
  /// The known leader if this node is a follower, otherwise `nil`.
  var leader: NodeID? {
    switch self {
    case .follower(let follower): follower.leader
    default: nil
    }
  }

  /// The time at which a follower or candidate starts its next campaign.
  var electionDeadline: Duration? {
    switch self {
    case .follower(let follower): follower.electionDeadline
    case .preCandidate(let campaign): campaign.deadline
    case .candidate(let campaign): campaign.deadline
    default: nil
    }
  }

  /// The term that a candidate or pre-candidate wants to lead.
  var campaignTerm: Term? {
    switch self {
    case .preCandidate(let campaign): campaign.term
    case .candidate(let campaign): campaign.term
    default: nil
    }
  }

  /// The election in the current term that a candidate or pre-candidate can still win.
  var election: Campaign.Election? {
    switch self {
    case .preCandidate(let campaign): campaign.election
    case .candidate(let campaign): campaign.election
    default: nil
    }
  }

  var haltReason: HaltReason? {
    switch self {
    case .halted(let halted): halted.reason
    default: nil
    }
  }

  /// Runs `body` if this node is the leader, and returns whether it ran.
  mutating func withLeader(_ body: (inout Leader) -> Void) -> Bool {
    switch consume self {
    case .leader(var leader):
      body(&leader)
      self = .leader(leader)
      return true
    case let other:
      self = other
      return false
    }
  }

  /// Runs `body` if this node is a follower.
  mutating func withFollower(_ body: (inout Follower) -> Void) {
    switch consume self {
    case .follower(var follower):
      body(&follower)
      self = .follower(follower)
    case let other: self = other
    }
  }

  /// Runs `body` and returns its result if this node is a candidate or pre-candidate. Otherwise
  /// returns `nil`.
  mutating func withCampaign(_ body: (inout Campaign) -> VoteResult?) -> VoteResult? {
    var result: VoteResult?
    switch consume self {
    case .preCandidate(var campaign):
      result = body(&campaign)
      self = .preCandidate(campaign)
    case .candidate(var campaign):
      result = body(&campaign)
      self = .candidate(campaign)
    case let other: self = other
    }
    return result
  }

  /// Switches to the role `next`. A leader first resolves all of its pending requests, and a
  /// follower first fails its pending reads.
  mutating func transition(_ next: consuming Role, _ server: inout ServerState) {
    switch consume self {
    case .leader(let leader): leader.stepDown(&server)
    case .follower(var follower): follower.failReads(.notLeader(hint: nil), dueBy: nil, &server)
    default: break
    }
    self = next
  }
}
