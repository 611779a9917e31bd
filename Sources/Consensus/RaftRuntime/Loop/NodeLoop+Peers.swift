// What a node says to its peers about itself, and whom it listens to.

import LogFormat
import Raft
import RaftNode

extension NodeLoop: PeerDelegate {
  var hello: Hello {
    var hello = Hello(announcement, address: settings.own?.address ?? "")
    if case .member(let member) = stage { hello.boots = member.boots }
    return hello
  }

  var acceptedGroup: UID? {
    if case .member(let member) = stage { member.node.group } else { nil }
  }

  func answer(to hello: Hello) -> Hello {
    var answer = self.hello
    answer.heard = book.heard(from: hello.announcement.incarnation)
    return answer
  }

  func validateHandshake(by hello: Hello) throws(HandshakeError) {
    try meet(hello)
    if announcement.isFormed, hello.announcement.isFormed {
      addresses.call(from: hello.announcement, at: hello.address)
      reachPeers()
    }
  }

  private func meet(_ hello: Hello) throws(HandshakeError) {
    let other = hello.announcement
    // A member may not have heard yet of others: whoever belongs to its group is listened to.
    if case .forming = stage, !settings.peers.contains(where: { $0.id == other.id }) {
      throw .notInitialMember(other.id)
    }
    try book.meet(hello, own: announcement)
    change { $0.hear(other) }
  }

  func validateHandshake(_ hello: Hello, at place: PeerAddress) throws(HandshakeError) {
    do { try meet(hello) } catch {
      if place.id == 0 { turnAway(error.description) }
      throw error
    }
    guard place.id > 0 else {
      welcome(hello.announcement)
      return try join(hello.announcement)
    }
    try addresses.validateIncarnation(of: hello.announcement)
    // A member that answers where it is expected may say what it heard of this node; not whoever comes along and
    // wants to be called back, for it can end this node.
    if hello.heard > 0, isMember(place.id), addresses.names(place) { step(.wasHeard(hello.heard)) }
  }

  func isMember(_ peer: PeerIdentity) -> Bool {
    guard case .member(let member) = stage else { return false }
    return member.node.incarnation(of: peer.id) == peer.incarnation
  }

  private func isMember(_ peer: NodeID) -> Bool {
    guard case .member(let member) = stage else { return false }
    return member.node.incarnation(of: peer) != nil
  }

  func received(_ packet: Packet, from incarnation: UID) throws(ProtocolViolation) {
    fault = nil
    step(.received(packet, from: incarnation))
    if fault == nil, packet.envelope.to == settings.id, case .member(let member) = stage {
      // A term that this node has not taken over it does not repeat: a directory that hears of one that it has
      // forgotten is no member any more.
      book.hear(min(packet.envelope.term, member.node.term), from: incarnation)
    }
    if let fault { throw fault }
  }

  func receivedPartialFrame(_ peer: NodeID, from incarnation: UID) {
    step(.hears(peer, from: incarnation))
  }

  func lost(_ peer: NodeID) { step(.unreachable(peer)) }

  func inboundClosed(_ peer: PeerIdentity) {
    addresses.hangUp(peer.incarnation)
    reachPeers()
    lost(peer.id)
  }

  func cannotListen(_ reason: String) {
    let own = settings.peers.first { $0.id == settings.id }?.address ?? "its address"
    finish(
      NodeError(
        code: .address,
        message:
          "cannot listen on \(own): \(reason); see whether another program does, and whether "
          + "the address is this machine's"))
  }
}
