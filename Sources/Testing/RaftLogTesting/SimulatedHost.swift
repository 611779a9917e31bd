// SimulatedHost: a place for a node without threads and sockets: its loop and its lanes are events of a world, and so
// is what peers say.
//
// What must always hold: what was killed does nothing more; a message takes time, and messages of one node to another
// come in order, as on a connection.

package import LogFormat
import Raft
import RaftLog
package import RaftNode
import Synchronization

package final class SimulatedHost: NodeHost {
  private struct State {
    var isUp = true
    /// When a lane is done with what it was given.
    var lanes: [HostLane: UInt64] = [:]
    var links: [NodeID: Link] = [:]
    var delegate: (any PeerDelegate)?
    /// The name of its directory, as it was told last.
    var incarnation = UID(high: 0, low: 0)
    /// It wants no peers any more.
    var hasParted = false
  }

  /// The way to a peer.
  private struct Link {
    /// Who is where the peer may be; the first one is next.
    var targets: [NodeID]
    /// Nil while there is no connection.
    var host: SimulatedHost?

    mutating func tryNext() {
      host = nil
      targets.append(targets.removeFirst())
    }
  }

  let id: NodeID
  private let world: SimulatedWorld
  private let state = Mutex(State())

  private static let microsecond: UInt64 = 1000
  /// How often a peer is looked for that cannot be reached.
  private static let patience: UInt64 = 20_000_000
  private static let messageTime: UInt64 = 100_000

  package init(_ id: NodeID, in world: SimulatedWorld) {
    self.id = id
    self.world = world
    world.add(self)
  }

  var isUp: Bool { state.withLock { $0.isUp } }

  /// The process is gone, with all that it was about to do.
  func kill() {
    state.withLock { state in
      state.isUp = false
      state.delegate = nil
      state.links = [:]
    }
  }

  // MARK: NodeHost

  package var now: Duration { .nanoseconds(Int64(world.now)) }
  /// The world began long after 1970.
  package var timeOfDay: UInt64 { 1_700_000_000_000 + world.now / 1_000_000 }
  package var isOnLoop: Bool { world.isWorking(self) }
  package func nextRandom() -> UInt64 { world.draw() }

  package func execute(_ work: @escaping @Sendable () -> Void) -> Bool {
    guard isUp else { return false }
    world.add(self, at: world.now, as: .handOff, work)
    return true
  }

  package func execute(at time: Duration, _ work: @escaping @Sendable () -> Void) {
    let (seconds, attoseconds) = time.components
    // Not a moment too early: time stands still until there is nothing left to do.
    let nanoseconds = (attoseconds + 999_999_999) / 1_000_000_000
    world.add(
      self, at: UInt64(seconds) * 1_000_000_000 + UInt64(nanoseconds), as: .timer, work)
  }

  package func execute(on lane: HostLane, _ work: @escaping @Sendable () -> Void) -> Bool {
    guard isUp else { return false }
    let most = lane == .writer ? 1000 : 50 as UInt64
    let takes = (10 + world.draw() % most) * Self.microsecond
    let now = world.now
    let end = state.withLock { state in
      let end = max(state.lanes[lane] ?? 0, now) + takes
      state.lanes[lane] = end
      return end
    }
    world.add(self, at: end, as: .handOff, work)
    return true
  }

  /// Work takes its time before it is done, here; nobody is kept from the disk by it.
  package func sleep(_ time: Duration) {}

  package func shutdown() async { kill() }

  // MARK: Peers

  package func listen(as own: PeerAddress, _ delegate: any PeerDelegate) {
    state.withLock { $0.delegate = delegate }
  }

  /// Peers are where they are, here: an address says no more than who that is.
  package func connect(_ places: [PeerAddress]) {
    let (peer, targets) = (places[0].id, places.map(SimulatedWorld.id(at:)))
    let isKnown = state.withLock { state in
      Set(state.links[peer]?.targets ?? []) == Set(targets)
    }
    guard !isKnown else { return }
    state.withLock { $0.links[peer] = Link(targets: targets) }
    look(for: peer)
  }

  package func disconnect(_ peer: NodeID) { state.withLock { $0.links[peer] = nil } }

  /// Makes a connection, now or later; unless it is not wanted any more, or there is one.
  private func look(for peer: NodeID) {
    guard let link = state.withLock({ $0.links[peer] }), link.host == nil else { return }
    guard let other = world.reach(link.targets[0], from: id), greet(other, as: peer) else {
      return lookElsewhere(for: peer)
    }
    state.withLock { $0.links[peer]?.host = other }
  }

  private func lookElsewhere(for peer: NodeID) {
    state.withLock { $0.links[peer]?.tryNext() }
    world.add(self, at: world.now + Self.patience) { [self] in look(for: peer) }
  }

  /// - Parameter peer: whom this node thinks to greet, 0 for whoever is there.
  /// - Returns: false if one of the two wants nothing of the other.
  private func greet(_ other: SimulatedHost, as peer: NodeID) -> Bool {
    guard let own = state.withLock({ $0.delegate }),
      let delegate = other.state.withLock({ $0.delegate })
    else { return false }
    let hello = own.hello
    state.withLock { $0.incarnation = hello.identity.incarnation }
    // The greeting and its answer are events of their nodes.
    world.add(other, at: world.now + Self.messageTime) { [self] in
      let isAccepted = (try? delegate.validateHandshake(by: hello)) != nil
      let answer = isAccepted ? delegate.answer(to: hello) : nil
      world.add(self, at: world.now + Self.messageTime) { [self] in
        var place = SimulatedWorld.address(of: other.id)
        place.id = peer
        if let answer, (try? own.validateHandshake(answer, at: place)) != nil { return }
        if state.withLock({ $0.links[peer]?.host === other }) { lookElsewhere(for: peer) }
      }
    }
    return true
  }

  package func send(_ packet: Packet) -> Bool {
    let peer = packet.envelope.to
    guard let other = state.withLock({ $0.links[peer]?.host }) else { return false }
    guard world.reach(peer, from: id) === other else {
      lose(peer)
      return false
    }
    let incarnation = state.withLock { $0.incarnation }
    world.add(other, at: world.now + Self.messageTime, as: .message) { [self] in
      // The link may have been cut while it was on its way.
      guard world.reach(other.id, from: id) === other else { return }
      let delegate = other.state.withLock { $0.delegate }
      if delegate?.acceptedGroup != nil { try? delegate?.received(packet, from: incarnation) }
    }
    return true
  }

  private func lose(_ peer: NodeID) {
    state.withLock { $0.links[peer]?.host = nil }
    world.add(self, at: world.now) { [self] in
      state.withLock { $0.delegate }?.lost(peer)
      look(for: peer)
    }
  }

  package func flush() {}

  package func announce() {
    let links = state.withLock { $0.links }
    for (peer, link) in links.sorted(by: { $0.key < $1.key }) {
      if let other = link.host { _ = greet(other, as: peer) }
    }
  }

  package func closeAll() {
    state.withLock { state in
      state.hasParted = true
      state.delegate = nil
      state.links = [:]
    }
  }
}
