package import LogFormat

/// The state of an election, given the votes received so far.
package enum VoteResult: Hashable, Sendable {
  /// The result depends on votes that have not arrived yet.
  case pending
  case won
  /// A majority can no longer be reached.
  case lost
}

/// A set of voters that makes decisions by simple majority.
package struct Majority: Hashable, Sendable {
  /// The voter IDs, sorted and without duplicates.
  package let voters: [NodeID]

  package init(_ voters: some Sequence<NodeID>) {
    var sorted: [NodeID] = []
    for voter in voters.sorted() where sorted.last != voter { sorted.append(voter) }
    self.voters = sorted
  }

  package var isEmpty: Bool { voters.isEmpty }

  /// The number of voters that form a majority, or 0 if the set is empty.
  package var quorumSize: Int { voters.isEmpty ? 0 : voters.count / 2 + 1 }

  /// Returns the highest index that a majority has reached, or `nil` if the set is empty.
  ///
  /// - Parameter index: Returns a voter's acknowledged index, or 0 if it is unknown.
  package func agreedIndex(_ index: (NodeID) -> LogIndex) -> LogIndex? {
    guard !voters.isEmpty else { return nil }
    var indices = voters.map(index)
    indices.sort(by: >)
    // In descending order, the first `quorumSize` voters have all reached this index.
    return indices[quorumSize - 1]
  }

  /// Tallies an election.
  ///
  /// The result for an empty set of voters is `won`. This lets `Quorum` require a win in both of
  /// its sets even outside joint consensus, when `outgoing` is empty.
  ///
  /// - Parameter vote: Returns whether a voter granted its vote, or `nil` if it has not replied.
  package func voteResult(_ vote: (NodeID) -> Bool?) -> VoteResult {
    var granted = 0
    var missing = 0
    for voter in voters {
      switch vote(voter) {
      case true?: granted += 1
      case nil: missing += 1
      case false?: break
      }
    }
    if granted >= quorumSize { return .won }
    return granted + missing >= quorumSize ? .pending : .lost
  }
}

/// The voters that must agree to elect a leader or commit an entry.
///
/// A joint quorum requires separate majorities of the old and new voters, not a majority of their
/// union. It therefore overlaps every quorum of either configuration (Raft dissertation 4.3).
package struct Quorum: Hashable, Sendable {
  /// The current voters. During joint consensus, the voters of the new configuration.
  package let incoming: Majority
  /// The voters of the old configuration during joint consensus. Otherwise empty.
  package let outgoing: Majority

  package init(incoming: Majority, outgoing: Majority = Majority([])) {
    self.incoming = incoming
    self.outgoing = outgoing
  }

  /// Returns the highest index that a quorum has reached, or `nil` if there are no voters.
  ///
  /// - Parameter index: Returns a voter's acknowledged index, or 0 if it is unknown.
  package func agreedIndex(_ index: (NodeID) -> LogIndex) -> LogIndex? {
    switch (incoming.agreedIndex(index), outgoing.agreedIndex(index)) {
    case (let a?, let b?): min(a, b)
    case (let a, let b): a ?? b
    }
  }

  /// Tallies an election, which must be won in both sets of voters.
  ///
  /// - Parameter vote: Returns whether a voter granted its vote, or `nil` if it has not replied.
  package func voteResult(_ vote: (NodeID) -> Bool?) -> VoteResult {
    switch (incoming.voteResult(vote), outgoing.voteResult(vote)) {
    case (.lost, _), (_, .lost): .lost
    case (.won, .won): .won
    case (.pending, _), (_, .pending): .pending
    }
  }

  package func contains(_ id: NodeID) -> Bool {
    incoming.voters.contains(id) || outgoing.voters.contains(id)
  }
}
