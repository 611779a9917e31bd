package import LogFormat
import Raft
import RaftLog
package import RaftNode
import Synchronization

/// A `NodeHost` without threads or sockets. Its tasks and messages are `SimulatedWorld` events.
///
/// Invariants:
/// - A killed host runs no more work.
/// - The packets of a connection arrive in order, as with TCP.
package final class SimulatedHost: NodeHost {
  private struct State {
    var isUp = true
    /// The time at which each lane finishes its queued work, in nanoseconds.
    var laneBusyUntil: [HostLane: UInt64] = [:]
    /// The time at which the latest stall of each lane ends, in nanoseconds.
    var laneStalledUntil: [HostLane: UInt64] = [:]
    var links: [NodeID: Link] = [:]
    var delegate: (any PeerDelegate)?
    /// The incarnation that the node sent in its latest handshake.
    var incarnation = UID(high: 0, low: 0)
    /// True once `closeAll` has been called.
    var isNetworkClosed = false
    /// The bandwidth of the inbound traffic, and the time until which it is in use.
    var inbound: (bytesPerSecond: Int, busyUntil: UInt64)?
    /// The amount by which the wall clock is ahead, in milliseconds.
    var wallClockError = 0
    var turns: TurnScheduler?
  }

  /// An outbound connection.
  private struct Link {
    /// The nodes at the peer's candidate addresses, in the order in which to try them.
    var targets: [NodeID]
    /// The remote host, or nil while disconnected.
    var host: SimulatedHost?
    /// The earliest time at which a newly sent packet can arrive, in nanoseconds.
    var stalledUntil: UInt64 = 0

    mutating func rotateTargets() {
      host = nil
      targets.append(targets.removeFirst())
    }
  }

  let id: NodeID
  private let world: SimulatedWorld
  private let state = Mutex(State())

  /// The initial value of a correct wall clock, in milliseconds: a date in November 2023.
  package static let wallClockStart = 1_700_000_000_000
  private static let microsecond: UInt64 = 1000
  /// The delay between connection attempts, in nanoseconds.
  private static let reconnectDelay: UInt64 = 20_000_000

  package init(_ id: NodeID, in world: SimulatedWorld) {
    self.id = id
    self.world = world
    world.add(self)
  }

  package var isUp: Bool { state.withLock { $0.isUp } }

  /// Simulates a process crash. Pending work never runs.
  func kill() {
    turns.discardTurns()
    state.withLock { state in
      state.isUp = false
      state.delegate = nil
      state.links = [:]
    }
  }

  /// Stalls a lane until `time`, in nanoseconds. Work that is already queued is not delayed.
  package func stall(_ lane: HostLane, until time: UInt64) {
    state.withLock { state in
      state.laneBusyUntil[lane] = max(state.laneBusyUntil[lane] ?? 0, time)
      state.laneStalledUntil[lane] = max(state.laneStalledUntil[lane] ?? 0, time)
    }
  }

  /// Stalls the link to a peer until `time`, in nanoseconds. Packets that are already in flight are
  /// not delayed. Neither node is notified.
  package func stallLink(to peer: NodeID, until time: UInt64) {
    state.withLock { state in
      guard let link = state.links[peer] else { return }
      state.links[peer]?.stalledUntil = max(link.stalledUntil, time)
    }
  }

  /// Sets the wall clock ahead, or back if `milliseconds` is negative, until the host restarts.
  package func setWallClockError(milliseconds: Int) {
    state.withLock { $0.wallClockError = milliseconds }
  }

  /// Limits the rate at which this host receives entries and file chunks, until it restarts.
  package func limitBandwidth(bytesPerSecond: Int) {
    state.withLock { $0.inbound = (bytesPerSecond, $0.inbound?.busyUntil ?? 0) }
  }

  /// Returns the time at which this host has received a packet that starts to arrive at `time`.
  private func arrival(of packet: Packet, from time: UInt64) -> UInt64 {
    state.withLock { state in
      guard let (rate, busyUntil) = state.inbound else { return time }
      let bytes = packet.batches.reduce(packet.chunk.count) { $0 + $1.bytes.count }
      let end = max(time, busyUntil) + UInt64(bytes * 1_000_000_000 / rate)
      state.inbound = (rate, end)
      return end
    }
  }

  /// Closes the outbound connections to `other`, notifies both nodes, and reconnects.
  package func resetConnections(to other: SimulatedHost) {
    let (links, incarnation) = state.withLock { ($0.links, $0.incarnation) }
    for peer in links.keys.sorted() where links[peer]?.host === other { dropConnection(peer) }
    let identity = PeerIdentity(id: id, incarnation: incarnation)
    world.schedule(other, at: world.now + world.messageLatency) {
      other.state.withLock { $0.delegate }?.inboundClosed(identity)
    }
  }

  // MARK: NodeHost

  package var now: Duration { .nanoseconds(Int64(world.now)) }
  package var wallClockMilliseconds: UInt64 {
    UInt64(Self.wallClockStart + state.withLock { $0.wallClockError }) + world.now / 1_000_000
  }
  package var isOnLoop: Bool { world.isRunning(self) }
  package var turns: TurnScheduler {
    state.withLock { state in
      if state.turns == nil { state.turns = TurnScheduler(on: self) }
      return state.turns!
    }
  }
  package func nextRandom() -> UInt64 { world.nextRandom() }

  package func execute(_ work: @escaping @Sendable () -> Void) -> Bool {
    guard isUp else { return false }
    world.schedule(self, at: world.now, as: .handOff, work)
    return true
  }

  package func execute(at time: Duration, _ work: @escaping @Sendable () -> Void) {
    let (seconds, attoseconds) = time.simulated.components
    // Round up. A timer that fired early would be rescheduled forever without the clock advancing.
    let nanoseconds = (attoseconds + 999_999_999) / 1_000_000_000
    world.schedule(
      self, at: UInt64(seconds) * 1_000_000_000 + UInt64(nanoseconds), as: .timer, work)
  }

  /// Returns the time that a work item takes, in nanoseconds.
  func randomDuration(of lane: HostLane) -> UInt64 {
    let jitterMax = lane == .writer ? 1000 : 50 as UInt64
    let delay = lane == .writer ? world.writeDelay(of: id) : 0
    return (10 + world.nextRandom() % jitterMax) * Self.microsecond + delay
  }

  package func execute(on lane: HostLane, _ work: @escaping @Sendable () -> Void) -> Bool {
    guard isUp else { return false }
    let (duration, now) = (randomDuration(of: lane), world.now)
    let end = state.withLock { state in
      let end = max(state.laneBusyUntil[lane] ?? 0, now) + duration
      state.laneBusyUntil[lane] = end
      return end
    }
    world.schedule(self, at: end, as: .handOff, work)
    return true
  }

  /// Work runs in an instant, so a lane is busy only while work waits for the end of a stall.
  package func progress(of lane: HostLane) -> UInt64? {
    let now = world.now
    return state.withLock { state in
      guard let end = state.laneStalledUntil[lane], now < end, end < state.laneBusyUntil[lane] ?? 0
      else { return nil }
      return end
    }
  }

  /// Does nothing, because simulated lanes do not compete for the disk.
  package func sleep(_ time: Duration) {}

  package func shutdown() async { kill() }

  // MARK: Peers

  package func listen(as localAddress: PeerAddress, _ delegate: any PeerDelegate) {
    state.withLock { $0.delegate = delegate }
  }

  /// Connects to one peer, trying each of its candidate addresses in turn. Does nothing if a link
  /// with the same addresses already exists, or after `closeAll`.
  package func connect(_ addresses: [PeerAddress]) {
    guard !state.withLock({ $0.isNetworkClosed }) else { return }
    let (peer, targets) = (addresses[0].id, addresses.map(SimulatedWorld.id(at:)))
    let isKnown = state.withLock { state in
      Set(state.links[peer]?.targets ?? []) == Set(targets)
    }
    guard !isKnown else { return }
    state.withLock { $0.links[peer] = Link(targets: targets) }
    dial(peer)
  }

  package func disconnect(_ peer: NodeID) { state.withLock { $0.links[peer] = nil } }

  /// Connects to a peer, retrying until the link is connected or removed.
  private func dial(_ peer: NodeID) {
    guard let link = state.withLock({ $0.links[peer] }), link.host == nil else { return }
    guard let other = world.reachableHost(link.targets[0], from: id),
      startHandshake(other, expecting: peer)
    else {
      world.schedule(self, at: world.now) { [self] in
        state.withLock { $0.delegate }?.connectionFailed(peer)
      }
      return scheduleRedial(of: peer)
    }
    state.withLock { $0.links[peer]?.host = other }
  }

  private func scheduleRedial(of peer: NodeID) {
    state.withLock { $0.links[peer]?.rotateTargets() }
    world.schedule(self, at: world.now + Self.reconnectDelay) { [self] in dial(peer) }
  }

  /// Starts a handshake with `other`, which should be node `peer`. If `peer` is 0, any node is
  /// accepted.
  ///
  /// - Returns: False if either node is not listening.
  private func startHandshake(_ other: SimulatedHost, expecting peer: NodeID) -> Bool {
    guard let localDelegate = state.withLock({ $0.delegate }),
      let remoteDelegate = other.state.withLock({ $0.delegate })
    else { return false }
    let hello = localDelegate.hello
    state.withLock { $0.incarnation = hello.identity.incarnation }
    // Each node handles its half of the handshake on its own event loop.
    world.schedule(other, at: world.now + world.messageLatency) { [self] in
      let isAccepted = (try? remoteDelegate.validateHandshake(inbound: hello)) != nil
      let reply = remoteDelegate.handshakeReply(to: hello)
      world.schedule(self, at: world.now + world.messageLatency) { [self] in
        var address = SimulatedWorld.address(of: other.id)
        address.id = peer
        if isAccepted || reply.isRejection,
          (try? localDelegate.validateHandshake(reply, at: address)) != nil, !reply.isRejection
        {
          return
        }
        if state.withLock({ $0.links[peer]?.host === other }) { scheduleRedial(of: peer) }
      }
    }
    return true
  }

  package func send(_ packet: Packet) -> Bool {
    let peer = packet.envelope.to
    guard let link = state.withLock({ $0.links[peer] }), let other = link.host else { return false }
    guard world.reachableHost(other.id, from: id) === other else {
      dropConnection(peer)
      return false
    }
    let incarnation = state.withLock { $0.incarnation }
    let arrival = max(world.now + world.messageLatency, link.stalledUntil)
    world.schedule(other, at: other.arrival(of: packet, from: arrival), as: .message) { [self] in
      // The network may have been partitioned while the packet was in flight.
      guard world.reachableHost(other.id, from: id) === other else { return }
      let delegate = other.state.withLock { $0.delegate }
      guard let delegate, let group = delegate.acceptedGroup else { return }
      do {
        // Only decoding finds all configurations among entries. For speed, other packets skip it.
        let packet =
          packet.batches.isEmpty ? packet : try Packet(decoding: packet.encoded, group: group)
        try delegate.received(packet, from: incarnation)
      } catch {
        world.protocolViolation = "node \(other.id) rejected a packet from node \(id): \(error)"
      }
    }
    return true
  }

  private func dropConnection(_ peer: NodeID) {
    state.withLock { $0.links[peer]?.host = nil }
    world.schedule(self, at: world.now) { [self] in
      state.withLock { $0.delegate }?.connectionLost(peer)
      dial(peer)
    }
  }

  package func flush() {}

  package func announce() {
    let links = state.withLock { $0.links }
    for (peer, link) in links.sorted(by: { $0.key < $1.key }) {
      guard let other = link.host else { continue }
      if other.isUp { _ = startHandshake(other, expecting: peer) } else { dropConnection(peer) }
    }
  }

  package func closeAll() {
    state.withLock { state in
      state.isNetworkClosed = true
      state.delegate = nil
      state.links = [:]
    }
  }
}
