// SimulatedWorld: time, chance and links of a group of nodes in one process.
//
// What must always hold: things happen one at a time, in the order of their times; the seed says all of them.

package import LogFormat
import RaftLog
import SimulatedIO
import Synchronization

package final class SimulatedWorld: Sendable {
  private struct Event: Sendable {
    var host: SimulatedHost
    var work: @Sendable () -> Void
  }

  /// What costs a real host a system call or two.
  package enum CostKind: Int, Sendable, CaseIterable {
    /// A message to a peer.
    case message
    /// Work for another thread: a loop, or a lane.
    case handOff
    /// Work for later.
    case timer
  }

  private struct State {
    var events = EventQueue<Event>()
    /// How many there were of each.
    var errands = [Int](repeating: 0, count: CostKind.allCases.count)
    var now: UInt64 = 0
    var random: SplitMix64
    /// Whose loop it is that works now.
    var loop: ObjectIdentifier?
    /// Those that hear nobody, and are heard by nobody.
    var isolated: Set<NodeID> = []
    var hosts: [NodeID: SimulatedHost] = [:]
  }

  private let state: Mutex<State>

  package init(seed: UInt64) { state = Mutex(State(random: SplitMix64(seed: seed))) }

  /// In nanoseconds.
  package var now: UInt64 { state.withLock { $0.now } }
  /// How many there were.
  package func count(of errand: CostKind) -> Int { state.withLock { $0.errands[errand.rawValue] } }
  func draw() -> UInt64 { state.withLock { $0.random.next() } }
  func isWorking(_ host: SimulatedHost) -> Bool {
    state.withLock { $0.loop == ObjectIdentifier(host) }
  }

  // MARK: Nodes

  package static func address(of id: NodeID) -> PeerAddress {
    PeerAddress(id: id, host: "node\(id)", port: 1)
  }

  static func id(at address: PeerAddress) -> NodeID {
    guard let id = NodeID(address.host.trimmingPrefix("node")) else {
      preconditionFailure("nobody is at \(address)")
    }
    return id
  }

  func add(_ host: SimulatedHost) { state.withLock { $0.hosts[host.id] = host } }
  func host(_ id: NodeID) -> SimulatedHost? { state.withLock { $0.hosts[id] } }
  func isolate(_ id: NodeID) { state.withLock { _ = $0.isolated.insert(id) } }
  func heal() { state.withLock { $0.isolated = [] } }

  /// The host of a node that another one can reach now.
  func reach(_ id: NodeID, from other: NodeID) -> SimulatedHost? {
    state.withLock { state in
      guard state.isolated.isDisjoint(with: [id, other]), let host = state.hosts[id], host.isUp
      else { return nil }
      return host
    }
  }

  // MARK: Events

  /// Has something done on a host's loop.
  func add(
    _ host: SimulatedHost, at time: UInt64, as errand: CostKind? = nil,
    _ work: @escaping @Sendable () -> Void
  ) {
    state.withLock { state in
      if let errand { state.errands[errand.rawValue] += 1 }
      state.events.add(Event(host: host, work: work), at: max(time, state.now))
    }
  }

  /// Does at once whatever is still to happen on a host that is over: somebody may wait for it.
  func finish(_ host: SimulatedHost) {
    while true {
      let own = state.withLock { state in
        var (own, others): ([Event], [(UInt64, Event)]) = ([], [])
        while let (time, event) = state.events.removeFirst() {
          if event.host === host { own.append(event) } else { others.append((time, event)) }
        }
        for (time, event) in others { state.events.add(event, at: time) }
        state.loop = ObjectIdentifier(host)
        return own
      }
      for event in own { event.work() }
      state.withLock { $0.loop = nil }
      if own.isEmpty { return }
    }
  }

  /// Does the next thing that happens until then.
  ///
  /// - Returns: false if there is none; it is that time then.
  package func step(until end: UInt64) -> Bool {
    let event = state.withLock { state -> Event? in
      guard let next = state.events.nextTime, next <= end,
        let (time, event) = state.events.removeFirst()
      else {
        state.now = max(state.now, end)
        return nil
      }
      state.now = time
      state.loop = ObjectIdentifier(event.host)
      return event
    }
    guard let event else { return false }
    if event.host.isUp { event.work() }
    state.withLock { $0.loop = nil }
    return true
  }
}
