import Logging
import Raft
import Synchronization

/// Runs a `HostLink` to each other host, over the connections of a single node.
///
/// A host's incarnation in a handshake is its boot. Any thread may send frames and query the links.
/// Everything else runs on the first event loop.
final class HostNetwork: PeerDelegate, @unchecked Sendable {
  private final class Peer: @unchecked Sendable {
    let id: NodeID
    let link: BargingMutex<HostLink>
    let isFlushScheduled = Atomic(false)
    /// The size of the frames that wait for their group's event loop.
    let undeliveredBytes = Atomic(0)
    /// The epoch that the groups know of.
    var reportedEpoch: UInt64?
    /// Whether the last handshake has shown that the peer is in this cluster.
    var isVerified = false

    init(_ id: NodeID, boot: UID) {
      self.id = id
      link = BargingMutex(HostLink(localBoot: boot))
    }
  }

  /// The low half of the group ID in a handshake, so that hosts and single nodes refuse each other.
  /// The last byte is the version of the protocol between hosts.
  private static let protocolID: UInt64 = 0x686F_7374_7320_0001
  private static let advertisedMax = 64

  private let base: any NodeHost
  private let options: ReplicatedLogOptions
  private let boot: UID
  private let peers = BargingMutex<[NodeID: Peer]>([:])
  /// Nil unless the network is running.
  private var runtime: HostRuntime?
  private var recorded: [PeerAddress] = []
  /// The connected hosts, of which a lagging host may not know otherwise.
  private var advertised: [PeerAddress] = []
  private var load = HostLink.Load()
  /// The high half identifies the directory group, or is 0 while this host does not know it.
  private var cluster = UID(high: 0, low: protocolID)
  private var removed: [NodeID] = []

  init(_ options: ReplicatedLogOptions, on base: any NodeHost) {
    (self.options, self.base) = (options, base)
    boot = UID(high: base.nextRandom(), low: base.nextRandom())
  }

  private subscript(id: NodeID) -> Peer? { peers.withLock { $0[id] } }
  private var allPeers: [Peer] { peers.withLock { $0.values.sorted { $0.id < $1.id } } }

  /// The loads of the other hosts whose links are up.
  var loads: [NodeID: HostLink.Load] {
    peers.withLock { $0 }.compactMapValues {
      $0.link.withLock { $0.openEpoch == nil ? nil : $0.peerLoad }
    }
  }

  func isUp(_ host: NodeID) -> Bool {
    host == options.id || self[host]?.link.withLock { $0.openEpoch } != nil
  }

  /// See `HostLink.enqueue`.
  @discardableResult
  func send(_ frame: GroupFrame, to host: NodeID) -> Bool {
    guard let peer = self[host], peer.link.withLock({ $0.enqueue(frame) }) else { return false }
    if !peer.isFlushScheduled.exchange(true, ordering: .sequentiallyConsistent) {
      base.execute { [self] in
        peer.isFlushScheduled.store(false, ordering: .sequentiallyConsistent)
        flush(peer)
      }
    }
    return true
  }

  /// Ends the session of a frame, unless it has ended or is this host's own.
  func reject(_ frame: GroupFrame, from host: NodeID, reason: String = "") {
    guard ![.close, .reply, .rejection, .invitation].contains(frame.kind) else { return }
    let text = Bytes(reason.utf8.prefix(1024))
    send(GroupFrame(.rejection, group: frame.group, session: frame.session, text), to: host)
  }

  // MARK: On the event loop

  func start(for runtime: HostRuntime) {
    self.runtime = runtime
    base.listen(as: options.listenAddress ?? localAddress, self)
    updateConnections()
  }

  /// Refuses the hosts of other clusters from now on, and disconnects them.
  func setCluster(_ id: UID) {
    let high = (id.high ^ id.low) | 1
    if exchange(&cluster, with: UID(high: high, low: Self.protocolID)).high != high {
      base.announce()
    }
  }

  func close() {
    runtime = nil
    base.closeAll()
  }

  /// Sends heartbeats. `hosts` has the addresses from the directory group.
  func tick(load: HostLink.Load, hosts: [PeerAddress], removed: [NodeID]) {
    (self.load, self.removed) = (load, removed)
    if exchange(&recorded, with: hosts) != hosts { updateConnections() }
    for peer in allPeers {
      update(peer) {
        $0.tick(interval: options.node.raft.electionTimeout / HostLink.silentTicksMax)
      }
    }
  }

  private var localAddress: PeerAddress { options.peers.first { $0.id == options.id }! }

  private func updateConnections() {
    var wanted: [NodeID: [PeerAddress]] = [:]
    for address in options.peers + recorded + advertised
    where address.id != options.id && wanted[address.id]?.contains(address) != true {
      wanted[address.id, default: []].append(address)
    }
    for peer in allPeers where wanted[peer.id] == nil {
      peers.withLock { $0[peer.id] = nil }
      base.disconnect(peer.id)
      update(peer) { $0.reset() }
    }
    for (id, addresses) in wanted.sorted(by: { $0.key < $1.key }) {
      peers.withLock { $0[id] = $0[id] ?? Peer(id, boot: boot) }
      base.connect(addresses)
    }
  }

  private func update(_ peer: Peer?, _ change: (inout HostLink) -> Void) {
    guard let peer else { return }
    peer.link.withLock { change(&$0) }
    flush(peer)
  }

  /// Sends what a link has, and tells the groups if it has gone down or come up.
  private func flush(_ peer: Peer) {
    var load = load
    load.isReceiverRemoved = peer.isVerified && removed.contains(peer.id)
    if !peer.isVerified { load.directoryIncarnation = 0 }
    while let message = peer.link.withLock({ $0.nextMessage(load: load) }) {
      if base.send(Packet(Envelope(from: options.id, to: peer.id, term: 0, .runtime(message)))) {
        continue
      }
      peer.link.withLock { $0.reset() }
      break
    }
    base.flush()
    report(peer.link.withLock { $0.openEpoch }, of: peer)
  }

  private func report(_ epoch: UInt64?, of peer: Peer) {
    let previous = exchange(&peer.reportedEpoch, with: epoch)
    guard previous != epoch else { return }
    if previous != nil { runtime?.linkChanged(to: peer.id, isUp: false) }
    if epoch != nil { runtime?.linkChanged(to: peer.id, isUp: true) }
  }

  // MARK: PeerDelegate

  var hello: Hello {
    let identity = PeerIdentity(
      id: options.id, incarnation: boot, group: cluster, isBootstrapped: true)
    var hello = Hello(identity, address: localAddress.address, clientAddress: "")
    (hello.clusterName, hello.requestTime) = (options.node.clusterName, base.now.totalMilliseconds)
    return hello
  }

  func handshakeReply(to request: Hello) -> Hello {
    var reply = hello
    reply.requestTime = request.requestTime
    return reply
  }

  private func admit(_ hello: Hello) throws(HandshakeError) {
    let (peer, name) = (hello.identity, options.node.clusterName)
    guard hello.versions.overlaps(Hello.supportedVersions) else {
      throw .unsupportedVersions(hello.versions)
    }
    guard let group = peer.group, group.low == cluster.low,
      group == cluster || group.high == 0 || cluster.high == 0
    else {
      throw .groupMismatch(peer: peer.group ?? UID(high: 0, low: 0), local: cluster)
    }
    guard hello.clusterName == name else {
      throw .nameMismatch(peer: hello.clusterName, local: name)
    }
    guard peer.id != options.id else { throw .duplicateID(peer.id) }
  }

  func validateHandshake(inbound hello: Hello) throws(HandshakeError) {
    try admit(hello)
    guard let address = try? PeerAddress(hello.identity.id, at: hello.address), !isUp(address.id)
    else { return }
    advertised = advertised.filter { $0.id != address.id }.suffix(Self.advertisedMax) + [address]
    updateConnections()
  }

  func validateHandshake(_ hello: Hello, at address: PeerAddress) throws(HandshakeError) {
    try admit(hello)
    let roundTrip =
      base.now - .milliseconds(min(max(hello.requestTime, 0), base.now.totalMilliseconds))
    // The connection opens once this method has returned.
    base.execute { [self] in
      self[address.id]?.isVerified = cluster.high != 0 && hello.identity.group == cluster
      update(self[address.id]) {
        $0.didConnect(to: hello.identity.incarnation, roundTrip: roundTrip)
      }
    }
  }

  func received(_ packet: Packet, from incarnation: UID) {
    guard let peer = self[packet.envelope.from], let runtime,
      case .runtime(let message) = packet.envelope.message
    else { return }
    do {
      guard peer.undeliveredBytes.load(ordering: .relaxed) < HostLink.bytesMax else {
        throw FormatError(.outOfRange, "it sends faster than this host's event loops can follow")
      }
      let (frames, epoch) = try peer.link.withLock {
        (try $0.receive(message, from: incarnation), $0.openEpoch)
      }
      report(epoch, of: peer)
      for frame in frames { deliver(frame, from: peer, runtime) }
      flush(peer)
    } catch {
      options.logger.warning(
        "peer rejected", metadata: ["peer": "\(peer.id)", "reason": "\(error)"])
      update(peer) { $0.reset() }
    }
  }

  /// A message never creates a replica (cockroach#768).
  private func deliver(_ frame: GroupFrame, from peer: Peer, _ runtime: HostRuntime) {
    let supervisor = runtime.supervisor(of: frame.group)
    guard let replica = supervisor?.replica else {
      if frame.kind == .urgentHello { supervisor?.expedite() }
      return reject(frame, from: peer.id)
    }
    let bytes = frame.bytes + 256
    peer.undeliveredBytes.add(bytes, ordering: .relaxed)
    replica.receive(frame, from: peer.id) {
      peer.undeliveredBytes.subtract(bytes, ordering: .relaxed)
    }
  }

  var acceptedGroup: UID? { cluster }
  func isMember(_ peer: PeerIdentity) -> Bool {
    self[peer.id]?.link.withLock { $0.peerBoot } == peer.incarnation
  }
  func receivedPartialFrame(_ peer: NodeID, from incarnation: UID) {}
  func connectionLost(_ peer: NodeID) {
    base.execute { [self] in update(self[peer]) { $0.reset() } }
  }

  func inboundClosed(_ peer: PeerIdentity) {
    guard isMember(peer) || !isUp(peer.id) else { return }
    connectionLost(peer.id)
    advertised.removeAll { $0.id == peer.id }
    updateConnections()
  }

  func listenFailed(_ reason: String) {
    let message =
      "cannot listen on \((options.listenAddress ?? localAddress).address): \(reason); check that "
      + "the port is free and that this user may bind it"
    runtime?.stop(NodeError(code: .listenFailed, message: message))
  }
}
