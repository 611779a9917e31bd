// Membership: changes of the configuration (Raft section 6, dissertation chapter 4).
//
// What must always hold: a configuration is in force from its append on; the next one is proposed only
// when it is committed, and by a leader that has committed an entry of its own term (etcd#7331).

import LogFormat

extension Leader {
  mutating func change(
    _ id: RequestID, _ change: MembershipChange, _ server: inout ServerState
  ) -> StepDownReason? {
    if let refusal = refusalOfChanges(server) {
      server.resolve(id, .rejected(refusal))
      return nil
    }
    do {
      let next = try configuration.configuration.after(change)
      try expectMajority(of: next, server)
      waiting.append(Waiting(proposer: .local(id), last: server.log.last.index + 1, bytes: 0))
      return propose(next, &server)
    } catch {
      server.resolve(id, .rejected(.invalidChange(error)))
      return nil
    }
  }

  /// A configuration counts from its append on: one whose voters do not answer could neither be decided nor taken
  /// back, and would leave without a leader who has one now.
  private func expectMajority(
    of next: Configuration, _ server: borrowing ServerState
  ) throws(ConfigurationError) {
    guard server.options.checkQuorum else { return }
    let now = server.now
    let timeout = server.options.electionTimeout
    // Of new ones nothing is known yet.
    let silent = peers.filter { next.quorum.contains($0.id) && now - $0.heard >= timeout }.map(\.id)
    guard next.quorum.result({ !silent.contains($0) }) != .won else { return }
    let names = silent.map { "\($0)" }.joined(separator: " and ")
    throw ConfigurationError(
      .silentMajority,
      "the voters that would be left could decide nothing while \(names) is silent: start it first, or replace it"
    )
  }

  private func refusalOfChanges(_ server: borrowing ServerState) -> RejectionReason? {
    if let transfer { return .transferring(to: transfer.target) }
    guard isEstablished(server) else { return .notYetEstablished }
    guard configuration.index <= server.log.commit else {
      return .changePending(at: configuration.index)
    }
    return nil
  }

  /// Appends a configuration, which is in force from now on.
  private mutating func propose(
    _ next: Configuration, _ server: inout ServerState
  ) -> StepDownReason? {
    append(1, bytes: Self.noopBytes, from: .configuration(next), &server)
    enter(ConfigurationEntry(index: server.log.last.index, configuration: next), &server)
    replicateAll(&server)
    // Fewer voters may agree on more.
    return commit(&server)
  }

  private mutating func enter(_ entry: ConfigurationEntry, _ server: inout ServerState) {
    configuration = entry
    quorum = entry.configuration.quorum
    // Members that stay keep what is on its way; others begin anew.
    peers = entry.configuration.members.filter { $0.id != server.id }.map { member in
      progress(of: member.id)
        ?? Progress(
          member.id, next: server.log.last.index + 1, addedAt: entry.index, at: server.now)
    }
    if let transfer, !(entry.configuration[transfer.target]?.suffrage.isIncoming ?? false) {
      abandonTransfer(&server, .noSuchVoter(transfer.target))
    }
    // Whose answer was missing may not be asked any more.
    finishReads(&server)
  }

  /// Goes on from a configuration that is committed: out of a joint one, or out of office.
  mutating func configurationCommitted(_ server: inout ServerState) -> StepDownReason? {
    guard isEstablished(server), configuration.index <= server.log.commit else { return nil }
    let current = configuration.configuration
    if current.joint == .automatic {
      // Whoever leads does this, be it the one that began or not (etcd#12136).
      guard let next = try? current.leaving() else {
        fatalError("a joint configuration that cannot be left")
      }
      return propose(next, &server)
    }
    // A leader that is no member any more leads until that is decided (dissertation 4.2.2).
    guard !current.isVoter(server.id) else { return nil }
    return .removed(successor: successor(server))
  }

  /// Makes a voter of one that was joining and has the log now; whoever leads does this.
  mutating func promoteCaughtUpLearner(_ server: inout ServerState) -> StepDownReason? {
    let current = configuration.configuration
    var ready: Member?
    for member in current.members where member.suffrage == .joining {
      guard let i = position(of: member.id) else { continue }
      let last = server.log.last.index
      var catchUp =
        peers[i].catchUp
        ?? CatchUp(to: last, at: server.now, within: server.options.electionTimeout)
      let isReady = catchUp.look(peers[i].match, last: last, at: server.now)
      peers[i].catchUp = catchUp
      if isReady { ready = ready ?? member }
    }
    guard let joined = ready, !current.isJoint, refusalOfChanges(server) == nil else { return nil }
    var changes = [MemberChange.voter(joined)]
    if let replaced = joined.replaced { changes.append(.remove(replaced)) }
    guard let next = try? current.after(.change(changes)) else {
      fatalError("a member that cannot become a voter")
    }
    return propose(next, &server)
  }

  /// The voter that has most, of those that are there.
  func successor(_ server: borrowing ServerState) -> NodeID? {
    let current = configuration.configuration
    let since = server.now - server.options.electionTimeout
    return peers.filter { current.isVoter($0.id) && $0.heard >= since }
      .max { $0.match < $1.match }?.id
  }
}

extension Configuration {
  /// What follows from a request.
  func after(_ change: MembershipChange) throws(ConfigurationError) -> Configuration {
    switch change {
    case .joint(let changes, let leaving): return try entering(changes, leaving: leaving)
    case .leaveJoint: return try leaving()
    case .change(let changes):
      do {
        return try applying(changes)
      } catch {
        guard error.code == .needsJoint else { throw error }
        return try entering(changes, leaving: .automatic)
      }
    }
  }
}
