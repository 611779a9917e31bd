import LogFormat
import Raft
import RaftNode

/// Decides when a node on a `SharedHost` sleeps, and holds its periodic tasks in the meantime.
///
/// Invariants:
/// - A follower sleeps only on a notice from its leader. Whenever it needs heartbeats, it says so.
/// - A node without a leader sleeps only if it could not be elected.
/// - All state is confined to the event loop.
final class SleepCoordinator: @unchecked Sendable {
  private let host: any SharedHost
  private let driver: NodeDriver
  private var isAsleep = false
  private var isCheckScheduled = false
  /// The periodic tasks that have become due during the sleep.
  private var held: [() -> Void] = []

  init(host: any SharedHost, driver: NodeDriver) { (self.host, self.driver) = (host, driver) }

  /// Follows the state of the core. Call this after each step.
  func update(_ member: OpenMember) {
    if member.node.isAsleep != isAsleep {
      isAsleep.toggle()
      host.nodeDidChange(isAsleep: isAsleep)
      let status = member.node.status
      if isAsleep, status.leader != nil { driver.monitor.leaderDidSleep(at: status.commit) }
      guard !isAsleep else { return }
      resumeTasks()
      if let leader = status.leader, leader != status.id { host.send(.awake, to: leader) }
    }
    guard !isAsleep, !isCheckScheduled, let timeout = host.idleTimeout else { return }
    isCheckScheduled = true
    // The jitter keeps the check from always coinciding with a readiness probe.
    let time = host.now + timeout + timeout * Int(host.nextRandom() % 256) / 1024
    host.execute(at: time) { [driver, last = member.node.lastPosition] in
      guard let member = driver.stage.member else { return }
      member.sleep?.check(member, hasNewEntries: member.node.lastPosition != last)
    }
  }

  private func check(_ member: OpenMember, hasNewEntries: Bool) {
    let status = driver.peers.status(of: member)
    if !isAsleep, !hasNewEntries, !driver.hasRequests, isIdle(status) {
      driver.step(.sleep)
      for peer in status.peers where isAsleep { host.send(.asleep(status.last), to: peer.id) }
      host.flush()
    }
    isCheckScheduled = false
    update(member)
  }

  private func isIdle(_ status: Status) -> Bool {
    guard status.role == .leader else {
      return status.leader == nil && !reachesQuorum(status) && driver.monitor.hasReportedOutage
    }
    let connected = status.peers.filter { host.isConnected(to: $0.id) }
    if connected.count == status.peers.count,
      status.commonVersion(on: host) ?? 0 > status.activeVersion
    {
      return false
    }
    return reachesQuorum(status) && status.applied == status.last.index
      && connected.allSatisfy {
        $0.isResponsive && $0.state == .replicating && $0.match == status.last.index
          && status.configuration.configuration[$0.id]?.suffrage != .joining
      }
  }

  private func reachesQuorum(_ status: Status) -> Bool {
    let members = status.configuration.configuration
    return members.isVoter(status.id)
      && members.quorum.voteResult { $0 == status.id || host.isConnected(to: $0) } == .won
  }

  func receive(_ notice: SleepNotice, from peer: NodeID, _ member: OpenMember) {
    guard case .asleep(let last) = notice else {
      if isAsleep { driver.step(.wake) }
      return
    }
    let status = member.node.status
    if status.leader == peer, member.node.term == last.term, status.commit == last.index,
      host.isConnected(to: peer), !driver.hasRequests
    {
      driver.step(.sleep)
    }
    if !isAsleep { host.send(.awake, to: peer) }
  }

  /// Returns whether the node must wake because a connection with `peer` has opened or closed.
  func isAffected(by peer: NodeID, isConnected: Bool, _ member: OpenMember) -> Bool {
    let status = member.node.status
    if status.role == .leader { return isConnected || !reachesQuorum(status) }
    return status.leader.map { $0 == peer } ?? isConnected
  }

  // MARK: Timers

  /// Leaves a distant deadline to the host, and returns whether it has.
  func setsAlarm(for deadline: Duration) -> Bool {
    guard deadline > host.now + .seconds(isAsleep ? 2 : 60) else { return false }
    host.setAlarm(at: deadline)
    return true
  }

  /// Returns true if a periodic task must not run now. `retry` is then called when the node wakes, or
  /// at `deadline`.
  func holds(until deadline: Duration?, retry: @escaping () -> Void) -> Bool {
    guard isAsleep, deadline.map({ $0 > host.now }) ?? true, !driver.hasRequests else {
      return false
    }
    held.append(retry)
    if let deadline { host.setAlarm(at: deadline) }
    return true
  }

  func resumeTasks() { for retry in exchange(&held, with: []) { retry() } }
}

extension NodeEvent {
  /// False for the host's maintenance, which reaches thousands of sleeping nodes.
  var canWake: Bool {
    switch self {
    case .capacityMeasured, .limitCache, .releaseSpace, .deadline: false
    default: true
    }
  }

  var canAddEntries: Bool {
    switch self {
    case .propose: true
    case .received(let packet, _): !packet.batches.isEmpty
    default: false
    }
  }
}
