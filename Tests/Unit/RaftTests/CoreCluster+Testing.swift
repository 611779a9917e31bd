import LogFormat
import Raft
import RaftSimulation
import Testing

// Helpers that set up a cluster and inject messages into it.
extension CoreCluster {
  /// Creates a cluster with one node per log. Each log lists the terms of its entries.
  ///
  /// `terms` gives each node's current term. A node uses the term of its last entry instead if that
  /// term is higher, or if `terms` is `nil`.
  convenience init(
    logs: [[Term]], terms: [Term]? = nil, learners: Int = 0, options: RaftOptions = RaftOptions(),
    optionOverrides: [NodeID: RaftOptions] = [:]
  ) {
    self.init(
      voters: logs.count - learners, learners: learners, options: options,
      optionOverrides: optionOverrides)
    for (i, log) in logs.enumerated() {
      let id = NodeID(i) + 1
      crash(id)
      node(id).replaceState(
        terms: log, hardState: HardState(term: max(terms?[i] ?? 0, log.last ?? 0)))
      start(id)
    }
  }

  /// Advances the clock by one election timeout, so that vote leases expire. A newly started node
  /// grants no votes until that much time has passed.
  func expireVoteLeases() { now += options.electionTimeout }

  /// Fires the node's election timer, delivers all messages and requires that the node becomes
  /// leader.
  func elect(_ id: NodeID, sourceLocation: SourceLocation = #_sourceLocation) throws {
    fireTimer(id)
    deliver()
    try #require(self[id].role == .leader, "not elected", sourceLocation: sourceLocation)
    try #require(violation == nil, sourceLocation: sourceLocation)
  }

  /// Delivers a message constructed by the test, as if node `from` had sent it.
  func inject(
    _ message: Message, from: NodeID, to: NodeID, term: Term
  ) {
    deliver(CorePacket(scripted: Envelope(from: from, to: to, term: term, message)))
  }

  /// Returns a node's undelivered messages, optionally filtered by recipient.
  func messages(from: NodeID, to: NodeID? = nil) -> [Envelope] {
    inFlight.map(\.envelope).filter { $0.from == from && (to ?? $0.to) == $0.to }
  }

  /// Builds an AppendEntries message for the node's current boot, with one entry per element of
  /// `terms`.
  func makeAppend(
    to id: NodeID, after previous: LogPosition = LogPosition(), terms: [Term] = [],
    commit: LogIndex = 0
  ) -> Message {
    var entries: LogSlice?
    if !terms.isEmpty {
      var runs = TermRuns()
      for (i, term) in terms.enumerated() where runs.last?.term != term {
        runs.append(TermRun(firstIndex: previous.index + 1 + LogIndex(i), term: term))
      }
      let indices = (previous.index + 1)...(previous.index + LogIndex(terms.count))
      entries = LogSlice(indices, runs: runs, bytes: 100 * terms.count)
    }
    return .append(
      AppendRequest(
        previous: previous, entries: entries, commit: commit,
        epoch: ReplicationEpoch(boot: node(id).boot)))
  }

  /// Builds a vote request addressed to the incarnation of node `id`.
  func makeVoteRequest(
    to id: NodeID, term: Term, last: LogPosition, isTransfer: Bool = false
  ) -> VoteRequest {
    VoteRequest(
      term: term, last: last, voterIncarnation: Self.member(id).incarnation, isTransfer: isTransfer)
  }
}

extension Envelope {
  var vote: VoteRequest? { if case .vote(let request) = message { request } else { nil } }
  var preVote: VoteRequest? { if case .preVote(let request) = message { request } else { nil } }
  var voteReply: VoteReply? { if case .voteReply(let reply) = message { reply } else { nil } }
  var preVoteReply: VoteReply? { if case .preVoteReply(let reply) = message { reply } else { nil } }
  var append: AppendRequest? { if case .append(let request) = message { request } else { nil } }
  var appendReply: AppendReply? { if case .appendReply(let reply) = message { reply } else { nil } }
  var chunkReply: FileChunkReply? {
    if case .chunkReply(let reply) = message { reply } else { nil }
  }
  var isTimeoutNow: Bool { message == .timeoutNow }

  var matched: LogIndex? {
    if case .matched(let index)? = appendReply?.result { index } else { nil }
  }
  var rejectedPrevious: LogIndex? {
    if case .rejected(let previous, _)? = appendReply?.result { previous } else { nil }
  }
}
