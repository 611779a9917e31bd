import LogFormat
import LogRecovery
import Raft
import RaftNode

/// Validates and submits membership changes and leadership transfers.
///
/// Invariants:
/// - For `ClusterChange.add`, the leader exchanges handshakes with the new node before it proposes
///   the change. The handshake supplies the node's incarnation, and shows that the node is
///   reachable and has this cluster's group ID.
/// - No change makes a node a voter before it has applied the log. The core ensures that for the
///   joining members that it promotes, and this class for the voters in `reconfigure`.
/// - All mutable state is confined to the event loop.
final class MembershipCoordinator: @unchecked Sendable {
  /// A node that is being added and has not identified itself yet.
  private struct PendingMember {
    let address: PeerAddress
    let suffrage: Suffrage
    let replaced: NodeID?
    let reply: Reply<LogPosition>

    /// Returns why the request does not apply to `members`, which can change during the handshake.
    func conflict(with members: Configuration) -> ReplicatedLogError? {
      if let replaced, members[replaced] == nil { return .notAMember(replaced) }
      guard members.isVoter(address.id), replaced != nil || suffrage != .joining else { return nil }
      return ReplicatedLogError(
        .invalidRequest, "node \(address.id) is already a voter; give the new node an unused ID")
    }

    /// Returns the change that adds the node. If the node is already a member, the change normally
    /// just updates its address. The exceptions are a request to replace another member and a
    /// request to add a non-learner as a learner.
    func change(for peer: PeerIdentity, in members: Configuration) -> MemberChange {
      if let known = members[peer.id], replaced == nil,
        suffrage == .joining || known.suffrage == .learner
      {
        return .address(peer.id, address.address)
      }
      let member = Member(
        id: peer.id, incarnation: peer.incarnation, address: address.address, suffrage: suffrage,
        replacing: replaced)
      return suffrage == .learner ? .learner(member) : .joining(member)
    }
  }

  private static let probeTimeout = Duration.seconds(5)
  private static let probeInterval = Duration.milliseconds(100)

  private var pending: PendingMember?
  /// The reply of a change that waits for its new voters to apply the log.
  private var waitingChange: Reply<LogPosition>?
  private let localID: NodeID
  private let localAddress: PeerAddress?
  private let host: any NodeHost
  private let proposals: ProposalPipeline
  private let context: any NodeContext

  init(
    _ options: ReplicatedLogOptions, host: any NodeHost, proposals: ProposalPipeline,
    context: any NodeContext
  ) {
    localID = options.id
    localAddress = options.localAddress
    self.host = host
    self.proposals = proposals
    self.context = context
  }

  /// Validates a change against the node's current status and starts it.
  func submit(_ change: ClusterChange, status: Status, _ reply: Reply<LogPosition>) {
    do throws(ReplicatedLogError) {
      switch change {
      case .add where localAddress == nil, .reconfigure where localAddress == nil:
        throw ReplicatedLogError(
          .invalidRequest,
          "this node needs an address before the cluster can grow; restart it with its own address "
            + "in the peer list")
      case .add(let address, let suffrage, let replaced):
        try add(
          PendingMember(address: address, suffrage: suffrage, replaced: replaced, reply: reply),
          to: status.leaderConfiguration())
      case .promote(let id):
        guard let member = try status.leaderConfiguration()[id] else { throw .notAMember(id) }
        propose(.change([.joining(member)]), reply)
      case .remove(let id):
        guard try status.leaderConfiguration()[id] != nil else { throw .notAMember(id) }
        remove(id, since: host.now, status, reply)
      case .reconfigure(let change):
        guard waitingChange?.isPending != true else {
          throw ReplicatedLogError(.invalidRequest, "another change is in progress; retry later")
        }
        waitingChange = reply
        propose(change, onceApplied: status.last.index, by: host.now + Self.probeTimeout, reply)
      case .transferLeadership(let target):
        transferLeadership(to: target) { outcome in
          reply.complete(
            outcome == .rejected(.timedOut)
              ? .failure(.transferTimedOut(to: target)) : outcome.result)
        }
      }
    } catch {
      reply.fail(error)
    }
  }

  func transferLeadership(to target: NodeID, _ reply: @escaping PendingRequests.OutcomeReply) {
    context.step(.transferLeadership(proposals.registerChange(reply), to: target))
  }

  private func propose(_ change: MembershipChange, _ reply: Reply<LogPosition>) {
    if let member = context.stage.member, let lost = member.node.compactedRetainedRange,
      change.changes.contains(where: { $0.isAddition(to: member.node.status.members) })
    {
      return reply.fail(
        ReplicatedLogError(
          .invalidRequest,
          "nothing was changed: the leader, node \(localID), lacks retained "
            + "\(RangeFormat.entries(lost)), so a new member would lack them too; retry once an "
            + "intact voter leads, or if no member has them, trim them or delete their records"))
    }
    let id = proposals.registerChange { reply.complete($0.result) }
    context.step(.changeMembers(id, recordingLocalAddress(in: change)))
  }

  /// Adds this node's address to `change` if the node bootstrapped the cluster without one, or
  /// with a wildcard.
  private func recordingLocalAddress(in change: MembershipChange) -> MembershipChange {
    guard let localAddress, let member = context.stage.member,
      let stored = member.node.status.configuration.configuration[localID]?.address,
      PeerAddress.hostAndPort(stored).map({ PeerAddress.isWildcard($0.host) }) ?? stored.isEmpty
    else { return change }
    let update = [MemberChange.address(localID, localAddress.address)]
    return switch change {
    case .change(let changes): .change(update + changes)
    case .joint(let changes, let transition): .joint(update + changes, transition)
    case .leaveJoint: change
    }
  }

  func shutdown() {
    pending.take()?.reply.fail(.stopped)
    waitingChange.take()?.fail(.stopped)
  }

  /// Proposes a removal. The core rejects it if it leaves no reachable quorum, but takes an election
  /// timeout to notice a failure. That is long in a hosted group, so this waits for fresh replies.
  private func remove(
    _ id: NodeID, since start: Duration, _ status: Status, _ reply: Reply<LogPosition>
  ) {
    guard let member = context.stage.member else { return reply.fail(.stopped) }
    guard member.node.term == status.term,
      member.node.configurationIndex == status.configuration.index, reply.isPending
    else {
      return reply.fail(
        ReplicatedLogError(.notLeader, "the leader or the members have changed; retry"))
    }
    let waited = host.now - start
    guard (host as? any SharedHost)?.isConnected(to: id) == true,
      status.configuration.configuration.isVoter(id),
      waited <= status.electionTimeout, !member.node.haveAllPeersReplied(after: start)
    else { return propose(.change([.remove(id)]), reply) }
    // This sends heartbeats.
    proposals.requestReadIndex(context: context) { _ in }
    host.execute(at: host.now + min(waited + .milliseconds(2), Self.probeInterval)) { [self] in
      remove(id, since: start, status, reply)
    }
  }

  // MARK: Promoting learners directly

  /// Proposes `change` once each node that it makes a voter has applied the log through `index`.
  /// Fails the request if one of them has not done so at `deadline`.
  private func propose(
    _ change: MembershipChange, onceApplied index: LogIndex, by deadline: Duration,
    _ reply: Reply<LogPosition>
  ) {
    guard reply.isPending, let status = context.stage.member?.node.status else { return }
    do throws(ReplicatedLogError) {
      guard let peer = try status.newVoters(in: change).first(where: { !$0.hasApplied(index) })
      else {
        waitingChange = nil
        return propose(change, reply)
      }
      guard host.now < deadline else {
        throw ReplicatedLogError(
          .invalidRequest,
          "nothing was changed: node \(peer.id) \(peer.isResponsive ? "" : "is unreachable and ")"
            + "has applied \(peer.applied) of \(index) entries; retry once it has caught up, or "
            + "use ClusterNode.promote")
      }
      host.execute(at: host.now + Self.probeInterval) { [self] in
        propose(change, onceApplied: index, by: deadline, reply)
      }
    } catch {
      reply.fail(error)
    }
  }

  // MARK: Adding a node

  private func add(_ new: PendingMember, to members: Configuration) throws(ReplicatedLogError) {
    let peer = new.address
    if let problem = peer.wildcardProblem ?? localAddress?.wildcardProblem {
      throw ReplicatedLogError(.invalidRequest, problem)
    }
    if let error = new.conflict(with: members) { throw error }
    if peer.id == localID {
      guard peer == localAddress else {
        throw ReplicatedLogError(
          .invalidRequest,
          "this node (ID \(peer.id)) is not listening on \(peer.address); restart it with that address"
        )
      }
      return propose(.change([.address(peer.id, peer.address)]), new.reply)
    }
    guard pending == nil else {
      throw ReplicatedLogError(.invalidRequest, "another node is being added; retry later")
    }
    pending = new
    host.startProbe(of: [peer])
    repeatHandshake(for: new.reply, until: host.now + Self.probeTimeout)
  }

  /// Repeats the handshake every `probeInterval`, because the pending member may not have learned
  /// the group ID when it first replies. Gives up and fails the request at `deadline`, or earlier
  /// if the request is cancelled.
  private func repeatHandshake(for reply: Reply<LogPosition>, until deadline: Duration) {
    guard let pending, pending.reply === reply else { return }
    guard host.now < deadline, reply.isPending else {
      let peer = pending.address
      return rejectPendingMember(
        "node \(peer.id) at \(peer.address) is unreachable or has not joined; start it there "
          + "with the join option (`--join` or NodeConfiguration.join), this cluster's name if it "
          + "has one, and an empty data directory and database, then repeat the request")
    }
    host.announce()
    host.execute(at: host.now + Self.probeInterval) { [self] in
      repeatHandshake(for: reply, until: deadline)
    }
  }

  /// Handles a handshake reply from the pending member's address. Proposes the membership change if
  /// `peer` is the expected node, and fails the request if it has the wrong ID or incarnation, or
  /// if its program is too old.
  func probeReached(_ peer: PeerIdentity, supporting version: Int) {
    guard let pending else { return }
    let expected = pending.address
    guard peer.id == expected.id else {
      return rejectPendingMember(
        "the node at \(expected.address) has ID \(peer.id), not \(expected.id)")
    }
    // Keep probing until the peer has adopted this cluster's group ID.
    guard peer.isBootstrapped, let member = context.stage.member else { return }
    let members = member.node.status.configuration.configuration
    if let known = members[peer.id], known.incarnation != peer.incarnation {
      return rejectPendingMember(
        "the node at \(expected.address) does not have the data directory of member \(peer.id); "
          + "give it an unused ID")
    }
    let versionMin = member.versions.versionForNewMembers(member)
    if let versionMin, version < versionMin {
      return rejectPendingMember(
        "node \(peer.id) supports only version \(version), but the cluster needs version "
          + "\(versionMin); upgrade that node")
    }
    self.pending = nil
    host.stopProbe()
    guard versionMin != nil else {
      return pending.reply.fail(
        ReplicatedLogError(.notLeader, "this node is not a leader that has applied its log; retry"))
    }
    if let error = pending.conflict(with: members) { return pending.reply.fail(error) }
    propose(.change([pending.change(for: peer, in: members)]), pending.reply)
  }

  func probeFailed(_ error: HandshakeError) { rejectPendingMember(error.description) }

  private func rejectPendingMember(_ reason: String) {
    guard let rejected = pending.take() else { return }
    host.stopProbe()
    rejected.reply.fail(ReplicatedLogError(.invalidRequest, "nothing was changed: \(reason)"))
  }
}

extension Status {
  /// Returns the current configuration, or throws `notLeader` unless this node is the leader.
  fileprivate func leaderConfiguration() throws(ReplicatedLogError) -> Configuration {
    if role == .leader { return configuration.configuration }
    guard let leader else { throw ReplicatedLogError(.notLeader(hint: nil)) }
    let place = clientAddresses[leader].map { " at \($0)" } ?? ""
    throw ReplicatedLogError(
      .notLeader, "node \(leader) is the leader; send membership changes to it\(place)",
      leader: leader)
  }

  /// Returns the progress of the nodes that `change` turns into voters, which must be members.
  fileprivate func newVoters(in change: MembershipChange) throws(ReplicatedLogError) -> [Peer] {
    let members = try leaderConfiguration()
    var result: [Peer] = []
    for case .voter(let member) in change.changes where !members.isVoter(member.id) {
      guard let peer = peers.first(where: { $0.id == member.id }) else {
        throw ReplicatedLogError(
          .invalidRequest,
          "node \(member.id) must apply the log before it can vote; add it as a learner first")
      }
      result.append(peer)
    }
    return result
  }
}

extension MembershipChange {
  fileprivate var changes: [MemberChange] {
    switch self {
    case .change(let changes), .joint(let changes, _): changes
    case .leaveJoint: []
    }
  }
}

extension MemberChange {
  fileprivate func isAddition(to members: [Member]) -> Bool {
    switch self {
    case .voter(let new), .learner(let new), .joining(let new):
      !members.contains { $0.id == new.id }
    case .remove, .address: false
    }
  }
}

extension Status.Peer {
  /// Whether the node has applied the log through `index`, and has not failed since.
  fileprivate func hasApplied(_ index: LogIndex) -> Bool {
    applied >= index && isResponsive && state == .replicating
  }
}

extension ReplicatedLogError {
  fileprivate static func notAMember(_ id: NodeID) -> ReplicatedLogError {
    ReplicatedLogError(.invalidRequest, "node \(id) is not a member of the cluster")
  }
}
