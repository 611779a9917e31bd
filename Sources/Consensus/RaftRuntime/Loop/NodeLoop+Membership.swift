// Who belongs to the group, as its users want it.
//
// What must always hold: a node is proposed as a member only once it has said which directory it has, and that this belongs
// to the group: others count on its answers from then on.

import LogFormat
import Raft
import RaftNode

/// A node that is to become a member, and has not said yet who it is.
struct PendingMember {
  let address: PeerAddress
  let suffrage: Suffrage
  let replaced: NodeID?
  let reply: Reply<LogPosition>

  /// What becomes of it now that it has answered.
  func wish(for other: PeerIdentity, in members: Configuration) -> MemberChange {
    if let known = members[other.id], replaced == nil,
      suffrage == .joining || known.suffrage == .learner
    {
      return .address(other.id, address.address)
    }
    let member = Member(
      id: other.id, incarnation: other.incarnation, address: address.address, suffrage: suffrage,
      replacing: replaced)
    return suffrage == .learner ? .learner(member) : .joining(member)
  }
}

extension NodeLoop {
  /// How long a node has to answer before it is not added.
  private static let patience = Duration.seconds(5)

  func change(_ change: MembershipChange, _ reply: @escaping PendingRequests.OutcomeReply) {
    guard case .member = stage else { return reply(.rejected(refusal)) }
    step(.changeMembers(requests.begin(change: reply), change))
  }

  /// The members, on the leader; or nil, and the answer was given.
  private func members(_ reply: Reply<LogPosition>) -> Configuration? {
    guard case .member(let member) = stage else {
      reply.fail(ReplicatedLogError(refusal))
      return nil
    }
    let status = member.node.status
    guard status.role == .leader else {
      reply.fail(
        status.leader.map {
          ReplicatedLogError(.notLeader, "node \($0) leads: members are changed there", leader: $0)
        } ?? ReplicatedLogError(.notLeader(hint: nil)))
      return nil
    }
    return status.configuration.configuration
  }

  // MARK: Members that are there

  func remove(_ id: NodeID, _ reply: Reply<LogPosition>) {
    guard let members = members(reply) else { return }
    guard members[id] != nil else { return reply.fail(.noMember(id)) }
    change(.change([.remove(id)])) { reply.complete($0.result) }
  }

  func promote(_ id: NodeID, _ reply: Reply<LogPosition>) {
    guard let members = members(reply) else { return }
    guard let member = members[id] else { return reply.fail(.noMember(id)) }
    change(.change([.joining(member)])) { reply.complete($0.result) }
  }

  // MARK: New ones

  /// Looks for a node, and proposes it as a member when it has answered. One that is a member already stays what it is, and
  /// is reached there from then on.
  func add(
    _ peer: PeerAddress, as suffrage: Suffrage, replacing old: NodeID?,
    _ reply: Reply<LogPosition>
  ) {
    guard let members = members(reply) else { return }
    if let old, members[old] == nil { return reply.fail(.noMember(old)) }
    let isMove = old == nil && suffrage == .joining
    guard isMove || !members.isVoter(peer.id) else {
      return reply.fail(
        ReplicatedLogError(
          .invalidRequest, "node \(peer.id) votes already: a new one needs a number of its own"))
    }
    if peer.id == settings.id {
      guard let own = settings.own, own == peer else {
        return reply.fail(
          ReplicatedLogError(
            .invalidRequest,
            "node \(peer.id) is this one, and not at \(peer.address): start it there first"))
      }
      return change(.change([.address(peer.id, peer.address)])) { reply.complete($0.result) }
    }
    guard candidate == nil else {
      return reply.fail(
        ReplicatedLogError(.invalidRequest, "another node is being added: ask again in a moment"))
    }
    candidate = PendingMember(address: peer, suffrage: suffrage, replaced: old, reply: reply)
    // Whoever has this id and speaks to this node is not disturbed.
    host.connect([PeerAddress(id: 0, host: peer.host, port: peer.port)])
    ask(reply, until: host.now + Self.patience)
  }

  /// Greets it again and again: it may only be about to find its group.
  private func ask(_ reply: Reply<LogPosition>, until end: Duration) {
    guard let candidate, candidate.reply === reply else { return }
    guard host.now < end, reply.isOpen else {
      let peer = candidate.address
      return turnAway(
        "no node \(peer.id) of this group answers at \(peer.address): start it there so that it joins the group, "
          + "then add it again")
    }
    host.announce()
    host.execute(at: host.now + .milliseconds(100)) { [self] in ask(reply, until: end) }
  }

  /// The one that is to be added is not.
  func turnAway(_ reason: String) {
    guard let candidate = candidate.take() else { return }
    host.disconnect(0)
    candidate.reply.fail(ReplicatedLogError(.invalidRequest, "nothing was changed: \(reason)"))
  }

  /// Somebody is where a node is to be added.
  func welcome(_ other: PeerIdentity) {
    guard let candidate else { return }
    let peer = candidate.address
    guard other.id == peer.id else {
      return turnAway("node \(other.id) is at \(peer.address), and not node \(peer.id)")
    }
    // It has not heard yet which group this is.
    guard other.isFormed else { return }
    guard case .member(let member) = stage else { return }
    let members = member.node.status.configuration.configuration
    if let known = members[other.id], known.incarnation != other.incarnation {
      return turnAway(
        "the node at \(peer.address) has another directory than member \(other.id): give it a number of its own"
      )
    }
    self.candidate = nil
    host.disconnect(0)
    change(.change([candidate.wish(for: other, in: members)])) {
      candidate.reply.complete($0.result)
    }
  }
}

extension ReplicatedLogError {
  fileprivate static func noMember(_ id: NodeID) -> ReplicatedLogError {
    ReplicatedLogError(.invalidRequest, "node \(id) is no member of the group")
  }
}
