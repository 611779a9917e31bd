import Logging
import Raft
import Synchronization

/// Gives one replica the connections of a single node, as *sessions* on its host's links.
///
/// A session has a random number, starts with the group's own handshake, and carries packets in one
/// direction. It outlasts a sleep, and ends with a link's epoch or a protocol violation.
///
/// All state is confined to the replica's event loop.
final class GroupSessions: @unchecked Sendable {
  private final class Outbound: @unchecked Sendable {
    /// The first is in use. Only a probe, whose ID is 0, has different hosts to try.
    var addresses: [PeerAddress]
    var number: UInt64?
    var isOpen = false
    var backoff = GroupSessions.backoffMin
    var isRetryScheduled = false
    /// Why a handshake has failed, unless the peer was merely not running.
    var refusal: String?

    init(_ addresses: [PeerAddress]) { self.addresses = addresses }

    var peer: NodeID { addresses[0].id }
    var host: NodeID { peer != 0 ? peer : NodeID(addresses[0].host.dropFirst(5)) ?? 0 }
  }

  private struct Inbound {
    let (number, identity, isProbe): (UInt64, PeerIdentity, Bool)
    var nextProgressReport = Duration.zero
  }

  private static let backoffMin = Duration.milliseconds(20)

  /// Nil unless the node is listening.
  private(set) var delegate: (any PeerDelegate)?
  private unowned let replica: ReplicaHost
  private var outbound: [Outbound] = []
  private var inbound: [Inbound] = []
  private var nextDial: [NodeID: Duration] = [:]
  private var network: HostNetwork { replica.runtime.network }
  private var isAsleep: Bool { replica.state.withLock { $0.isAsleep } }

  init(of replica: ReplicaHost) { self.replica = replica }

  /// Returns the address by which groups know a host. Its real address can change.
  static func address(of host: NodeID) -> PeerAddress {
    PeerAddress(id: host, host: "host-\(host)", port: 1)
  }

  // MARK: Sending

  private func session(to peer: NodeID) -> Outbound? { outbound.first { $0.peer == peer } }
  func isOpen(to peer: NodeID) -> Bool { session(to: peer)?.isOpen ?? false }

  @discardableResult
  private func send(_ kind: GroupFrame.Kind, _ payload: Bytes = Bytes(), in session: Outbound)
    -> Bool
  {
    guard let number = session.number else { return false }
    let frame = GroupFrame(kind, group: replica.group.generation, session: number, payload)
    return network.send(frame, to: session.host)
  }

  func send(_ packet: Packet) -> Bool {
    guard let session = session(to: packet.envelope.to), session.isOpen else { return false }
    return send(.packet, packet.encoded, in: session)
  }

  func send(_ notice: SleepNotice, to peer: NodeID) {
    guard let session = session(to: peer), session.isOpen else { return }
    guard case .asleep(let last) = notice else { return _ = send(.awake, in: session) }
    var writer = ByteWriter(capacity: 16)
    writer.u64(last.term)
    writer.u64(last.index)
    send(.asleep, writer.finish(), in: session)
  }

  func announce() { for session in outbound { _ = sendHello(in: session) } }

  private func sendHello(in session: Outbound) -> Bool {
    guard let delegate else { return false }
    let isUrgent = !session.isOpen && replica.node?.hasRequests == true
    return send(
      session.peer == 0 ? .probe : isUrgent ? .urgentHello : .hello, delegate.hello.encoded,
      in: session)
  }

  // MARK: Opening and closing

  func listen(_ delegate: any PeerDelegate) {
    self.delegate = delegate
    let frame = GroupFrame(.invitation, group: replica.group.generation, session: 0)
    for host in network.loads.keys.sorted() { network.send(frame, to: host) }
  }

  func connect(_ addresses: [PeerAddress]) {
    if session(to: addresses[0].id) == nil { outbound.append(Outbound(addresses)) }
    let session = session(to: addresses[0].id)!
    if session.peer != 0 { session.addresses = addresses }
    // Two replicas that refuse each other must not answer each handshake with another.
    if session.refusal == nil { dial(session) } else { scheduleRetry(session) }
  }

  func disconnect(_ peer: NodeID) {
    if let session = session(to: peer) { send(.close, in: session) }
    outbound.removeAll { $0.peer == peer }
  }

  func dialAll() { for session in outbound { dial(session) } }

  func closeAll() {
    delegate = nil
    for session in outbound { disconnect(session.peer) }
    for session in exchange(&inbound, with: []) {
      let frame = GroupFrame(.rejection, group: replica.group.generation, session: session.number)
      network.send(frame, to: session.identity.id)
    }
  }

  private func dial(_ session: Outbound) {
    guard session.number == nil, self.session(to: session.peer) === session else { return }
    // Two replicas that only answer each other's sessions could open and close them without end.
    guard replica.now >= nextDial[session.peer] ?? .zero else { return scheduleRetry(session) }
    nextDial[session.peer] = replica.now + Self.backoffMin
    session.number = replica.nextRandom()
    if !sendHello(in: session) { didEnd(session) }
  }

  private func scheduleRetry(_ session: Outbound) {
    guard delegate != nil, !exchange(&session.isRetryScheduled, with: true) else { return }
    replica.execute(at: replica.now + session.backoff) { [self] in
      session.isRetryScheduled = false
      dial(session)
    }
    session.backoff = min(session.backoff * 2, .seconds(1))
  }

  private func didEnd(_ session: Outbound, refusal: String? = nil) {
    if exchange(&session.refusal, with: refusal) != refusal, let refusal {
      replica.runtime.logger(for: replica.group).warning(
        "peer connection closed", metadata: ["peer": "\(session.host)", "reason": "\(refusal)"])
    }
    session.number = nil
    if session.peer == 0 {
      // A host that joins may list only hosts that have been replaced.
      let isJoining = replica.group == .directory && delegate?.acceptedGroup == nil
      for host in network.loads.keys.sorted() where isJoining {
        let address = PeerAddress(id: 0, host: Self.address(of: host).host, port: 1)
        if !session.addresses.contains(address) { session.addresses.append(address) }
      }
      session.addresses.append(session.addresses.removeFirst())
    }
    // A replica that starts invites its peers.
    if session.peer == 0 || !isAsleep && network.isUp(session.host) { scheduleRetry(session) }
    guard exchange(&session.isOpen, with: false) else { return }
    delegate?.connectionLost(session.peer)
    didLose(session.peer)
  }

  private func closeInbound(where isClosed: (Inbound) -> Bool) {
    while let i = inbound.firstIndex(where: isClosed) {
      let peer = inbound.remove(at: i).identity
      if !inbound.contains(where: { $0.identity.incarnation == peer.incarnation }) {
        delegate?.inboundClosed(peer)
      }
      didLose(peer.id)
    }
  }

  private func didLose(_ peer: NodeID) {
    guard replica.node?.isAffected(by: peer, isConnected: false) == true else { return }
    replica.runtime.pacer.add(.election, of: replica.group) { [replica] in replica.wake() }
  }

  func linkChanged(to host: NodeID, isUp: Bool) {
    let sessions = outbound.filter { $0.host == host }
    if !isUp {
      for session in sessions { didEnd(session) }
      closeInbound { $0.identity.id == host }
    } else if !isAsleep {
      dialAll()
    } else if !sessions.isEmpty {
      replica.runtime.pacer.add(.handshake, of: replica.group) { [self, replica] in
        replica.execute { self.dialAll() }
      }
    }
  }

  // MARK: Receiving

  func receive(_ frame: GroupFrame, from host: NodeID) {
    guard let delegate else { return network.reject(frame, from: host) }
    func isSession(_ session: Inbound) -> Bool {
      session.number == frame.session && session.identity.id == host
    }
    do {
      switch frame.kind {
      case .reply, .rejection: receiveReply(frame, from: host, delegate)
      case .hello, .urgentHello, .probe: try receiveHello(frame, from: host, delegate)
      case .invitation: session(to: host).map(dial)
      case .close: closeInbound(where: isSession)
      case .packet, .progress, .asleep, .awake:
        guard let i = inbound.firstIndex(where: isSession) else {
          return network.reject(frame, from: host)
        }
        try deliver(frame, in: i, delegate)
      }
    } catch {
      network.reject(frame, from: host, reason: "rejected by the peer: \(error)")
      closeInbound(where: isSession)
    }
  }

  private func deliver(_ frame: GroupFrame, in i: Int, _ delegate: any PeerDelegate) throws {
    let (peer, payload) = (inbound[i].identity, frame.payload)
    switch frame.kind {
    case .packet:
      guard let group = delegate.acceptedGroup else { return }
      let packet = try Packet(decoding: payload, group: group)
      try Self.require(packet.envelope.from, is: peer.id)
      // Each group's window would otherwise fill the memory of a slow host. The leader resends them.
      if case .append = packet.envelope.message, !packet.batches.isEmpty,
        replica.group != .directory, !replica.runtime.budget.withLock({ $0.acceptsEntries })
      {
        return delegate.receivedPartialFrame(peer.id, from: peer.incarnation)
      }
      try delegate.received(packet, from: peer.incarnation)
    case .asleep:
      var reader = ByteReader(payload.span)
      let last = LogPosition(term: try reader.u64(), index: try reader.u64())
      replica.node?.receive(.asleep(last), from: peer.id)
    case .awake: replica.node?.receive(.awake, from: peer.id)
    default:
      guard replica.now >= inbound[i].nextProgressReport else { return }
      inbound[i].nextProgressReport = replica.now + .milliseconds(20)
      delegate.receivedPartialFrame(peer.id, from: peer.incarnation)
    }
  }

  private func receiveHello(_ frame: GroupFrame, from host: NodeID, _ delegate: any PeerDelegate)
    throws
  {
    let (hello, isProbe) = (try Hello(decoding: frame.payload.span), frame.kind == .probe)
    try Self.require(hello.identity.id, is: host)
    closeInbound {
      $0.identity.id == host && $0.isProbe == isProbe
        && ($0.number != frame.session || $0.identity.incarnation != hello.identity.incarnation)
    }
    let result = Result { try delegate.validateHandshake(inbound: hello) }
    let reply = delegate.handshakeReply(to: hello)
    if !reply.isRejection { try result.get() }
    network.send(
      GroupFrame(.reply, group: frame.group, session: frame.session, reply.encoded), to: host)
    try result.get()
    guard !inbound.contains(where: { $0.identity.id == host && $0.isProbe == isProbe }) else {
      return
    }
    inbound.append(Inbound(number: frame.session, identity: hello.identity, isProbe: isProbe))
  }

  private func receiveReply(_ frame: GroupFrame, from host: NodeID, _ delegate: any PeerDelegate) {
    guard let session = outbound.first(where: { $0.number == frame.session && $0.host == host })
    else { return }
    guard frame.kind == .reply else {
      return didEnd(session, refusal: frame.payload.isEmpty ? nil : frame.payload.text)
    }
    do {
      let hello = try Hello(decoding: frame.payload.span)
      try Self.require(hello.identity.id, is: host)
      try delegate.validateHandshake(hello, at: session.addresses[0])
      if hello.isRejection { return }
    } catch {
      if case .rolledBack? = error as? HandshakeError { replica.nodeWasRolledBack() }
      send(.close, in: session)
      return didEnd(session, refusal: "\(error)")
    }
    // A sole voter leads whatever its peers have.
    if replica.node?.isVoter(host) == true { replica.state.withLock { $0.hasMetPeer = true } }
    guard !exchange(&session.isOpen, with: true) else { return }
    (session.backoff, session.refusal) = (Self.backoffMin, nil)
    if let node = replica.node, node.isAffected(by: host, isConnected: true) { node.wake() }
  }

  private static func require(_ sender: NodeID, is host: NodeID) throws {
    if sender != host { throw FormatError(.inconsistent, "host \(host) claims to be \(sender)") }
  }
}
