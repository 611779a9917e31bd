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
  var ownVote: WriteID?
  private var answers: [(voter: NodeID, isGranted: Bool)] = []

  init(term: Term, ownVote: WriteID? = nil) {
    self.term = term
    self.ownVote = ownVote
  }

  mutating func count(_ voter: NodeID, isGranted: Bool) {
    guard !answers.contains(where: { $0.voter == voter }) else { return }
    answers.append((voter, isGranted))
  }

  func result(_ quorum: Quorum) -> VoteResult {
    quorum.result { id in answers.first { $0.voter == id }?.isGranted }
  }

  /// Sends a vote or pre-vote request to every other voter.
  static func ask(
    term: Term, isTransfer: Bool = false, _ server: inout ServerState,
    _ message: (VoteRequest) -> Message
  ) {
    let configuration = server.configuration
    let quorum = configuration.quorum
    for member in configuration.members where member.id != server.id && quorum.contains(member.id) {
      let request = VoteRequest(
        term: term, last: server.log.last, voter: member.incarnation, isTransfer: isTransfer)
      server.send(message(request), to: member.id)
    }
  }
}
