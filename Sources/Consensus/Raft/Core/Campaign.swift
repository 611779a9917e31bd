import LogFormat

/// A candidate's state during an election or pre-vote (Raft section 5.2).
///
/// Each voter is counted once. In an election, the candidate's own vote counts only after it is
/// durable.
struct Campaign: ~Copyable {
  /// The term that the candidate wants to lead.
  let term: Term
  /// The time at which the campaign times out, or `nil` while `ownVoteWrite` is pending.
  var deadline: Duration?
  /// The pending write of the candidate's own vote. Always `nil` for a pre-vote.
  var ownVoteWrite: WriteID?
  private var votes: [(voter: NodeID, isGranted: Bool)] = []

  init(term: Term, ownVoteWrite: WriteID? = nil) {
    self.term = term
    self.ownVoteWrite = ownVoteWrite
  }

  mutating func recordVote(_ voter: NodeID, isGranted: Bool) {
    guard !votes.contains(where: { $0.voter == voter }) else { return }
    votes.append((voter, isGranted))
  }

  var grantedVotes: [NodeID] { votes.filter(\.isGranted).map(\.voter) }

  func result(_ quorum: Quorum) -> VoteResult {
    quorum.voteResult { id in votes.first { $0.voter == id }?.isGranted }
  }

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
