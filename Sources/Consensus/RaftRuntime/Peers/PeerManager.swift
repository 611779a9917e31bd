import LogBuffers
import LogFormat
import Raft
import RaftNode
import Synchronization

/// Manages a node's connections, validates handshakes and delivers received packets to the node.
///
/// Invariants:
/// - The node neither listens nor connects until it has read its identity from its data directory.
/// - Except for `time`, all mutable state is confined to the event loop.
final class PeerManager: @unchecked Sendable {
  private let host: any NodeHost
  private let localAddress: PeerAddress?
  private let listenAddress: PeerAddress?
  private let clientAddress: String?
  private let clusterName: ClusterName?
  private let usesNetwork: Bool
  private let applier: Applier
  private var identity: PeerIdentity
  private(set) var acceptedGroup: UID?
  private var isListening = false
  private var isDecliningLeadership = false
  private var addresses: AddressBook
  private var registry = PeerRegistry()
  private var clocks = MemberClocks()
  private var lastCorrection = Duration.zero
  /// Whether this node is the only voter, so that its clock alone sets the time.
  private(set) var isAlone = false
  /// `time` minus the monotonic time, in milliseconds.
  private let timeOffset = Atomic<Int64>(0)
  /// Whether a peer has reported this node's removal since a leader last contacted this node.
  var isReportedRemoved: Bool { excludingConfiguration != nil }
  /// The index of the configuration that the report names.
  private var excludingConfiguration: LogIndex? {
    didSet { context?.step(.removalReported(isReportedRemoved)) }
  }
  /// The leader, if it has closed its connection and has sent nothing since.
  private(set) var disconnectedLeader: NodeID?
  let stateLimits: StateLimits
  /// The protocol violation, if any, that the node reported during the current call of `received`.
  private var violation: ProtocolViolation?
  /// The node loop, for use in callbacks from the transport. `shutdown` clears this property to
  /// break the reference cycle.
  private var context: (any NodeContext)?

  init(_ options: ReplicatedLogOptions, host: any NodeHost, applier: Applier) {
    self.host = host
    self.applier = applier
    localAddress = options.localAddress
    listenAddress = options.listenAddress ?? options.localAddress
    clientAddress = options.clientAddress
    clusterName = options.node.clusterName
    usesNetwork = options.usesNetwork
    stateLimits = StateLimits(local: options.node.stateBytesMax)
    identity = PeerIdentity(id: options.id, incarnation: UID(high: 0, low: 0))
    addresses = AddressBook(of: options.id, hints: options.peers)
  }

  private var startup: NodeStartup? { context?.stage.startup }
  private var member: OpenMember? { context?.stage.member }
  var localID: NodeID { identity.id }

  /// The time that the log has reached, as far as this node knows.
  var time: LogTime {
    let milliseconds = host.now.totalMilliseconds + timeOffset.load(ordering: .relaxed)
    return LogTime(milliseconds: UInt64(clamping: milliseconds))
  }

  func attach(to context: any NodeContext) { self.context = context }

  /// Uses `identity` in future handshakes. The first call also starts listening and connecting.
  func listen(as identity: PeerIdentity) {
    self.identity = identity
    guard usesNetwork, !isListening else { return }
    guard let listenAddress else {
      let message = "the peer list does not include this node (ID \(identity.id)); add its address"
      context?.finish(NodeError(code: .invalidOptions, message: message))
      return
    }
    isListening = true
    host.listen(as: listenAddress, self)
    updateConnections()
  }

  /// Starts accepting packets once the log is open, and repeats the handshakes so that the peers
  /// learn this node's group ID.
  func becameMember(_ member: OpenMember) {
    let (incarnation, group) = (member.node.incarnation, member.node.group)
    acceptedGroup = group
    listen(
      as: PeerIdentity(
        id: identity.id, incarnation: incarnation, group: group, isBootstrapped: true))
    updateMembers(from: member)
    host.announce()
  }

  /// Updates the connections if the configuration has changed or has been committed.
  func updateMembers(from member: OpenMember) {
    let (index, commit) = (member.node.configurationIndex, member.node.commitIndex)
    guard !addresses.isUpToDate(index, commit: commit) else { return }
    // A new member's earlier replies did not come from a configured address, so its boot is not confirmed.
    if addresses.update(member.node.status.configuration, commit: commit) {
      host.execute { [host] in host.announce() }
    }
    stateLimits.update(member.node.status.configuration.configuration)
    updateClockBounds(of: member)
    updateConnections()
    // A joining node passes through configurations that do not list it yet.
    if index > excludingConfiguration ?? .max, isMember(identity) { excludingConfiguration = nil }
  }

  /// Reads this node's clock and repeats the handshakes. Call this periodically.
  ///
  /// The replies carry the peers' clocks. They also tell a member of its removal, because a leader
  /// stops sending to it as soon as it appends that change.
  ///
  /// - Returns: How far the clock of each peer was ahead of this node's in its last reply.
  func refreshClocks(of member: OpenMember) -> [NodeID: Duration] {
    updateClockBounds(of: member)
    host.announce()
    return clocks.skews(from: localID)
  }

  /// Follows a step of a sole voter's clock at once. Call this before each step.
  func followClockStep(of member: OpenMember) {
    let (clock, time) = (LogTime(milliseconds: host.wallClockMilliseconds), time)
    if clock > time + .milliseconds(100) || time > clock + .seconds(1) {
      updateClockBounds(of: member)
    }
  }

  private func updateClockBounds(of member: OpenMember) {
    let start = host.now.totalMilliseconds
    let time = LogTime(milliseconds: host.wallClockMilliseconds)
    clocks.record(time, of: localID, since: start, at: host.now)
    let quorum = member.node.status.configuration.configuration.quorum
    let bounds = clocks.bounds(of: quorum, since: member.clock.lastCorrection)
    isAlone = quorum.voteResult { $0 == localID } == .won
    let previous = member.clock.offset
    // A node that is not a voter may be replaying a configuration in which one wrong clock decides.
    member.clock.bounds = member.node.isVoter ? bounds : ClockBounds()
    publishTime(of: member)
    // An entry makes the correction durable: a node that has missed it can no longer be elected.
    let step = (member.clock.offset &- previous).magnitude
    if step > LogTime.stepBackMin, member.node.roleKind == .leader, !isAlone {
      context?.proposeTick()
    }
  }

  private func publishTime(of member: OpenMember) {
    let offset = member.node.clock.offset
    // Replace the readings that a correction has discarded.
    if exchange(&lastCorrection, with: member.node.clock.lastCorrection) != lastCorrection {
      host.execute { [host] in host.announce() }
    }
    timeOffset.store(offset, ordering: .relaxed)
  }

  /// Returns the node's status, with the addresses and versions that the handshakes supplied.
  func status(of member: OpenMember) -> Status {
    var status = member.node.status
    for peer in status.members {
      let address = registry.clientAddress(of: peer.incarnation)
      status.clientAddresses[peer.id] = PeerAddress("\(peer.id)=\(address)")?.address
      status.supportedVersions[peer.id] = registry.supportedVersion(of: peer.incarnation)
    }
    for i in status.peers.indices {
      status.peers[i].declinesLeadership = declinesLeadership(status.peers[i].id)
    }
    status.clientAddresses[status.id] = clientAddress
    status.differingReplicas = member.comparisons.verdict.differing
    status.comparisonIDs = member.digester.completedIDs
    status.supportedVersions[status.id] = applier.supportedVersion
    status.activeVersion = applier.activeVersion
    return status
  }

  func leaderChanged(to leader: NodeID?) {
    if leader != nil { excludingConfiguration = nil }
    disconnectedLeader = nil
    addresses.setLeader(leader)
    updateConnections()
  }

  /// Records that the packet being processed violates the protocol. `received` then throws the
  /// violation, and the transport closes the connection.
  func rejectCurrentPacket(_ violation: ProtocolViolation) { self.violation = violation }

  /// Sends a message to a member, which may be this node. It can be lost, and never arrives before
  /// this method returns.
  func send(_ message: ComparisonMessage, to recipient: NodeID) {
    if recipient == localID {
      host.execute { [self] in member?.receive(message, from: recipient) }
    } else {
      _ = host.send(
        Packet(Envelope(from: localID, to: recipient, term: 0, .runtime(message.encoded))))
      host.flush()
    }
  }

  /// Delivers a comparison message. Only members may start work or answer for a replica.
  private func receive(_ contents: Bytes, from peer: PeerIdentity) throws(ProtocolViolation) {
    guard isMember(peer) else { return }
    do {
      member?.receive(try ComparisonMessage(decoding: contents), from: peer.id)
    } catch {
      throw ProtocolViolation(.invalidComparison, "invalid comparison message: \(error)")
    }
  }

  /// Tells the peers whether they must avoid transferring leadership to this node.
  func setDeclinesLeadership(_ declines: Bool) {
    if exchange(&isDecliningLeadership, with: declines) != declines { host.announce() }
  }

  /// Returns whether a member's latest handshake declines leadership.
  func declinesLeadership(_ peer: NodeID) -> Bool {
    member?.node.incarnation(of: peer).map { registry.declinesLeadership($0) } ?? false
  }

  func shutdown() {
    context = nil
    acceptedGroup = nil
    host.closeAll()
  }

  private func updateConnections() {
    guard isListening else { return }
    let changes = addresses.takeChanges()
    for peer in changes.disconnect {
      host.disconnect(peer)
      stateLimits.remove(peer)
    }
    for candidates in changes.connect { host.connect(candidates) }
  }
}

extension PeerManager: PeerDelegate {
  var hello: Hello {
    var hello = Hello(
      identity, address: localAddress?.address ?? "", clientAddress: clientAddress ?? "")
    hello.stateBytesMax = stateLimits.local
    hello.clusterName = clusterName
    hello.declinesLeadership = isDecliningLeadership
    hello.supportedVersion = applier.supportedVersion
    hello.requestTime = host.now.totalMilliseconds
    hello.clock = LogTime(milliseconds: host.wallClockMilliseconds)
    if let member {
      hello.boots = member.node.boots
      hello.logClock = member.clock.reading(at: host.now)
      hello.lastEntry = member.node.lastPosition
    }
    return hello
  }

  func handshakeReply(to hello: Hello) -> Hello {
    var reply = self.hello
    reply.requestTime = hello.requestTime
    reply.observedTerm = registry.observedTerm(from: hello.identity.incarnation)
    reply.acknowledgedIndex = registry.acknowledgedIndex(from: hello.identity.incarnation)
    reply.isRecipientRolledBack = registry.isRolledBack(hello)
    reply.isRecipientSuspect = registry.isSuspect(hello)
    reply.committedConfiguration = member?.node.committedConfigurationIndex ?? 0
    if let member, !isMember(hello.identity),
      member.node.configurationIndex <= member.node.commitIndex
    {
      reply.excludingConfiguration = member.node.configurationIndex
    }
    return reply
  }

  func validateHandshake(inbound hello: Hello) throws(HandshakeError) {
    try admit(hello)
    if identity.isBootstrapped, hello.identity.isBootstrapped {
      let isAhead = member.map {
        $0.node.mayHaveOutdatedConfiguration || hello.lastEntry > $0.node.lastPosition
      }
      addresses.recordHandshake(
        from: hello.identity, at: hello.address, lastEntry: hello.lastEntry,
        isAhead: isAhead ?? false)
      updateConnections()
    }
  }

  func validateHandshake(_ hello: Hello, at address: PeerAddress) throws(HandshakeError) {
    if address.isProbe { return hello.isRecipientSuspect ? () : try validateProbeReply(hello) }
    try admit(hello)
    // No configuration commits without a sole voter. Its old copy does not know the later members,
    // and may expect a former incarnation of this one.
    if let member, member.node.isSoleVoter,
      hello.committedConfiguration > member.node.configurationIndex || hello.isRecipientRolledBack,
      addresses.isConfigured(address) || host is any SharedHost
    {
      context?.step(.peerObservedRollback(address.id))
    }
    if hello.isRecipientSuspect { return }
    try addresses.validateIncarnation(of: hello.identity)
    try addresses.preferConfigured(to: address, boot: hello.boots.last)
    if hello.identity.isBootstrapped, member?.node.mayHaveOutdatedConfiguration == true {
      context?.step(.handshakeCompleted(address.id))
    }
    // A member's clock counts wherever its vote does, also at an address that it has advertised.
    let isFirstReply =
      (isMember(hello.identity) || addresses.isConfigured(address)) && readClocks(in: hello)
    // A false report could halt a healthy node or keep it from voting. Accept reports, and the
    // boots that they are based on, only from an address in the log or the options.
    if addresses.isConfigured(address) {
      registry.confirmBoot(of: hello)
      stateLimits.record(hello.stateBytesMax, of: address.id)
      if let member, member.node.incarnation(of: address.id) != nil {
        if hello.isRecipientRolledBack
          || member.node.hasUnrecordedLoss(of: hello.acknowledgedIndex, in: hello.observedTerm)
        {
          context?.step(.peerObservedRollback(address.id))
        }
        // A configuration that is older than this node's own says nothing about its membership.
        if hello.excludingConfiguration >= max(member.node.configurationIndex, 1) {
          excludingConfiguration = max(excludingConfiguration ?? 0, hello.excludingConfiguration)
        }
        // The event also ends the pause between repairs, which a periodic handshake must not do.
        if hello.observedTerm > (isFirstReply ? 0 : member.node.durableState.term) {
          context?.step(.peerObservedTerm(hello.observedTerm))
        }
      }
    }
    if hello.isRecipientRolledBack { throw .rolledBack }
  }

  /// Records the clocks in a handshake reply, and returns whether they were unknown.
  private func readClocks(in hello: Hello) -> Bool {
    let peer = hello.identity.id
    let wasUnknown = clocks.record(hello.clock, of: peer, since: hello.requestTime, at: host.now)
    guard let member, member.node.incarnation(of: peer) != nil else { return wasUnknown }
    // A peer with an older log may have missed the correction of a wrong time.
    if hello.lastEntry >= member.node.lastPosition {
      member.clock.catchUp(with: hello.logClock, at: host.now)
    }
    if peer == member.node.status.leader,
      hello.logClock.timeline == member.clock.reading(at: host.now).timeline
    {
      let roundTrip = host.now - .milliseconds(hello.requestTime)
      member.clock.limit(to: hello.logClock.time + roundTrip, at: host.now)
    }
    updateClockBounds(of: member)
    return wasUnknown
  }

  private func validateProbeReply(_ hello: Hello) throws(HandshakeError) {
    do {
      try admit(hello)
    } catch {
      member?.membership.probeFailed(error)
      throw error
    }
    member?.membership.probeReached(hello.identity, supporting: hello.supportedVersion)
    try startup?.probeReached(hello.identity)
  }

  /// Runs the checks that apply to both inbound and outbound connections.
  ///
  /// Once the log is open, a peer of the same cluster is admitted even if it is not in this node's
  /// configuration, because that configuration may be out of date.
  private func admit(_ hello: Hello) throws(HandshakeError) {
    try startup?.validate(hello.identity)
    try registry.admit(hello, local: identity)
    // The group ID cannot protect a node that is forming or joining a cluster, which has none yet.
    guard hello.clusterName == clusterName else {
      throw .nameMismatch(peer: hello.clusterName, local: clusterName)
    }
    startup?.acceptedHandshake(from: hello.identity)
  }

  func isMember(_ peer: PeerIdentity) -> Bool {
    guard let member else { return false }
    return member.node.incarnation(of: peer.id) == peer.incarnation
  }

  func received(_ packet: Packet, from incarnation: UID) throws(ProtocolViolation) {
    if disconnectedLeader == packet.envelope.from { disconnectedLeader = nil }
    guard let context else { return }
    violation = nil
    context.step(.received(packet, from: incarnation))
    if let violation { throw violation }
    if packet.envelope.to == identity.id, let member = context.stage.member {
      publishTime(of: member)
      // Record the peer's term. Later handshakes report it back to the peer, which halts if its
      // stored term is lower. Cap the value at this node's term, so that a higher term that this
      // node did not adopt cannot halt the peer.
      let (envelope, term) = (packet.envelope, member.node.term)
      var acknowledged: LogIndex = 0
      if case .appendReply(let reply) = envelope.message, case .matched(let index) = reply.result,
        member.node.roleKind == .leader
      {
        acknowledged = min(index, member.node.lastPosition.index)
      }
      registry.recordTerm(min(envelope.term, term), acknowledging: acknowledged, from: incarnation)
      if case .runtime(let contents) = envelope.message {
        try receive(contents, from: PeerIdentity(id: envelope.from, incarnation: incarnation))
      }
    }
  }

  func receivedPartialFrame(_ peer: NodeID, from incarnation: UID) {
    context?.step(.receivedPartialMessage(peer, from: incarnation))
  }

  func connectionLost(_ peer: NodeID) {
    // During an election, the peer's vote may still count, and the first entry needs a time.
    if member?.node.status.leader != nil { clocks.forget(peer) }
    context?.step(.unreachable(peer))
  }

  func connectionFailed(_ peer: NodeID) {
    if peer == disconnectedLeader { context?.step(.reconnectionFailed(peer)) }
  }

  func inboundClosed(_ peer: PeerIdentity) {
    if peer.id == member?.node.status.leader { disconnectedLeader = peer.id }
    addresses.recordDisconnect(peer.incarnation)
    updateConnections()
    connectionLost(peer.id)
  }

  func listenFailed(_ reason: String) {
    context?.finish(
      NodeError(
        code: .listenFailed,
        message: "cannot listen on \(listenAddress?.address ?? "the peer address"): \(reason); "
          + "check that the port is free and that this user may bind it"))
  }
}
