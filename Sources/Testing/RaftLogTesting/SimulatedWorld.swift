package import LogFormat
import RaftLog
import SimulatedIO
import Synchronization

/// The clock, random number generator and network that the nodes of a simulated cluster share.
///
/// Events run one at a time in timestamp order, so a run is reproducible from its seed.
package final class SimulatedWorld: Sendable {
  private struct Event: Sendable {
    var host: SimulatedHost
    var work: @Sendable () -> Void
  }

  /// An operation that is counted because it costs a real host one or two system calls.
  package enum CostKind: Int, Sendable, CaseIterable {
    /// A message to a peer.
    case message
    /// Work that is submitted to an event loop or a lane.
    case handOff
    /// Work that is scheduled for a later time.
    case timer
  }

  private struct State {
    var events = EventQueue<Event>()
    /// The number of operations so far, indexed by `CostKind.rawValue`.
    var costCounts = [Int](repeating: 0, count: CostKind.allCases.count)
    var now: UInt64 = 0
    var random: SplitMix64
    /// The host whose event is running.
    var runningHost: ObjectIdentifier?
    /// The nodes that are partitioned from all other nodes.
    var isolated: Set<NodeID> = []
    /// The pairs of nodes that are partitioned from each other.
    var separated: [(NodeID, NodeID)] = []
    /// The one-way delay of all links in addition to that of a local network, in nanoseconds.
    var networkDelay: UInt64 = 0
    /// The time by which the messages that were sent with an earlier delay have arrived.
    var earlierMessagesArrived: UInt64 = 0
    /// The additional duration of each job on a node's writer lane, in nanoseconds.
    var writeDelays: [NodeID: UInt64] = [:]
    var protocolViolation: String?
    var hosts: [NodeID: SimulatedHost] = [:]
    /// The number of the first event that was submitted since the last step, if there is one.
    var firstWaitingEvent: Int?
    var eventCount = 0
    /// The value of `eventCount` when the clock last advanced.
    var instantStart = 0
    var hasDroppedEvent = false
  }

  private let state: Mutex<State>

  private let eventsPerInstantMax: Int

  /// Creates a world. If more than `eventsPerInstantMax` events run without the clock advancing, the
  /// next one is dropped, which ends their loop, and `hasDroppedEvent` is set.
  package init(seed: UInt64, eventsPerInstantMax: Int = .max) {
    state = Mutex(State(random: SplitMix64(seed: seed)))
    self.eventsPerInstantMax = eventsPerInstantMax
  }

  /// The simulated time in nanoseconds.
  package var now: UInt64 { state.withLock { $0.now } }
  /// Returns the number of operations of this kind that have been scheduled.
  package func count(of kind: CostKind) -> Int { state.withLock { $0.costCounts[kind.rawValue] } }
  func nextRandom() -> UInt64 { state.withLock { $0.random.next() } }
  func isRunning(_ host: SimulatedHost) -> Bool {
    state.withLock { $0.runningHost == ObjectIdentifier(host) }
  }

  // MARK: Nodes

  package static func address(of id: NodeID) -> PeerAddress {
    PeerAddress(id: id, host: "node\(id)", port: 1)
  }

  /// Returns the node at `address`, or an unused ID if it is not the address of a simulated node.
  static func id(at address: PeerAddress) -> NodeID {
    NodeID(address.host.trimmingPrefix("node")) ?? .max
  }

  func add(_ host: SimulatedHost) { state.withLock { $0.hosts[host.id] = host } }
  func isolate(_ id: NodeID) { state.withLock { _ = $0.isolated.insert(id) } }
  package func separate(_ a: NodeID, from b: NodeID) {
    state.withLock { $0.separated += [(a, b), (b, a)] }
  }
  func heal() { state.withLock { ($0.isolated, $0.separated) = ([], []) } }

  /// The one-way delay of a message that is sent now, in nanoseconds. A message never overtakes one
  /// that was sent with a longer delay.
  var messageLatency: UInt64 {
    100_000 + state.withLock { max($0.now + $0.networkDelay, $0.earlierMessagesArrived) - $0.now }
  }

  func setNetworkDelay(_ delay: UInt64) {
    state.withLock { state in
      state.earlierMessagesArrived = max(
        state.earlierMessagesArrived, state.now + state.networkDelay)
      state.networkDelay = delay
    }
  }

  func writeDelay(of id: NodeID) -> UInt64 { state.withLock { $0.writeDelays[id] ?? 0 } }
  func setWriteDelay(_ delay: UInt64, of id: NodeID) {
    state.withLock { $0.writeDelays[id] = delay }
  }

  /// Describes the latest packet that its receiver rejected as a violation of the protocol.
  package var protocolViolation: String? {
    get { state.withLock { $0.protocolViolation } }
    set { state.withLock { $0.protocolViolation = newValue } }
  }

  /// Releases all hosts and events. They refer back to this object, so the reference cycles would
  /// otherwise leak.
  package func shutdown() {
    for host in state.withLock({ $0.hosts.values }) { host.turns.discardTurns() }
    state.withLock { ($0.hosts, $0.events) = ([:], EventQueue()) }
  }

  /// Returns the host of node `id`, or nil if it is down or partitioned from `other`.
  func reachableHost(_ id: NodeID, from other: NodeID) -> SimulatedHost? {
    state.withLock { state in
      guard state.isolated.isDisjoint(with: [id, other]), let host = state.hosts[id], host.isUp,
        !state.separated.contains(where: { $0 == (id, other) })
      else { return nil }
      return host
    }
  }

  // MARK: Events

  /// The number of the event that is running. Another thread may read it.
  package var runningEvent: Int? { state.withLock { $0.runningHost == nil ? nil : $0.eventCount } }
  package var hasDroppedEvent: Bool { state.withLock { $0.hasDroppedEvent } }

  /// Identifies work that was submitted from outside the simulation and that no step has followed.
  var firstWaitingEvent: Int? { state.withLock { $0.firstWaitingEvent } }

  /// Schedules work on a host's event loop.
  func schedule(
    _ host: SimulatedHost, at time: UInt64, as kind: CostKind? = nil,
    _ work: @escaping @Sendable () -> Void
  ) {
    state.withLock { state in
      if let kind { state.costCounts[kind.rawValue] += 1 }
      if state.runningHost == nil, state.firstWaitingEvent == nil {
        state.firstWaitingEvent = state.costCounts[CostKind.handOff.rawValue]
      }
      state.events.add(Event(host: host, work: work), at: max(time, state.now))
    }
  }

  /// Immediately runs all remaining events of a host that is about to be killed, so that its
  /// pending requests complete.
  func drain(_ host: SimulatedHost) {
    while true {
      let hostEvents = state.withLock { state in
        var (hostEvents, otherEvents): ([Event], [(UInt64, Event)]) = ([], [])
        while let (time, event) = state.events.removeFirst() {
          if event.host === host {
            hostEvents.append(event)
          } else {
            otherEvents.append((time, event))
          }
        }
        for (time, event) in otherEvents { state.events.add(event, at: time) }
        state.runningHost = ObjectIdentifier(host)
        return hostEvents
      }
      for event in hostEvents { event.work() }
      state.withLock { $0.runningHost = nil }
      if hostEvents.isEmpty { return }
    }
  }

  /// Runs the next event that is due at or before `deadline`.
  ///
  /// - Returns: False if there is no such event, in which case the clock advances to `deadline`.
  package func step(until deadline: UInt64) -> Bool {
    let event = state.withLock { state -> Event? in
      state.firstWaitingEvent = nil
      guard let next = state.events.nextTime, next <= deadline,
        let (time, event) = state.events.removeFirst()
      else {
        state.now = max(state.now, deadline)
        return nil
      }
      if time > state.now { (state.now, state.instantStart) = (time, state.eventCount) }
      state.eventCount += 1
      guard state.eventCount - state.instantStart <= eventsPerInstantMax else {
        (state.hasDroppedEvent, state.instantStart) = (true, state.eventCount)
        return Event(host: event.host) {}
      }
      state.runningHost = ObjectIdentifier(event.host)
      return event
    }
    guard let event else { return false }
    if event.host.isUp { event.work() }
    state.withLock { $0.runningHost = nil }
    return true
  }
}
