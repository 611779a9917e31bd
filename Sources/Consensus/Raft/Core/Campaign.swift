import LogFormat

/// A candidate's state during an election or pre-vote (Raft section 5.2).
///
/// Each voter is counted once. In an election, the candidate's own vote counts only after it is
/// durable.
struct Campaign: ~Copyable {
  /// The replies to one round of requests.
  struct Tally {
    private var votes: [(voter: NodeID, isGranted: Bool)] = []

    var grantedVotes: [NodeID] { votes.filter(\.isGranted).map(\.voter) }

    mutating func record(_ voter: NodeID, isGranted: Bool, in quorum: Quorum) -> VoteResult {
      if !votes.contains(where: { $0.voter == voter }) { votes.append((voter, isGranted)) }
      return quorum.voteResult { id in votes.first { $0.voter == id }?.isGranted }
    }
  }

  /// An election in the node's current term.
  struct Election {
    /// The time at which the candidate's own vote became durable and its requests were sent.
    let start: Duration
    var tally = Tally()
  }

  /// The term that the candidate wants to lead.
  let term: Term
  /// The time at which the campaign times out, or `nil` while `ownVoteWrite` is pending.
  var deadline: Duration?
  /// The pending write of the candidate's own vote. Always `nil` for a pre-vote.
  var ownVoteWrite: WriteID?
  var preVotes = Tally()
  /// The election in which this node's own vote is durable, if any.
  ///
  /// A candidate that times out keeps the election while it runs a pre-vote for the next term. It
  /// can therefore win even if the voters' links or disks are slower than its timeout.
  var election: Election?

  /// Sends a vote or pre-vote request to every other voter.
  static func requestVotes(
    term: Term, isTransfer: Bool = false, _ server: inout ServerState,
    _ message: (VoteRequest) -> Message
  ) {
    let configuration = server.configuration
    let quorum = configuration.quorum
    for member in configuration.members where member.id != server.id && quorum.contains(member.id) {
      let request = VoteRequest(
        term: term, last: server.log.last, voterIncarnation: member.incarnation,
        isTransfer: isTransfer)
      server.send(message(request), to: member.id)
    }
  }
}
