import CoreMetrics
import Logging
import Synchronization

/// Does for all groups of a host what a single node does with its own timers: heartbeats, checks of
/// the disk and the lanes, and metrics. It also spreads the leaders.
///
/// All state is confined to the first event loop.
final class HostMonitor: @unchecked Sendable {
  private static let ticksPerRound = 5
  /// The most replicas whose logs a round looks for.
  private static let fileChecksMax = 50

  private let runtime: HostRuntime
  private let lane: LanePool.Lane
  private let gauges: [(Gauge, (HostStatus) -> Int)]
  private var (tickCount, nextCheck) = (0, 0)
  /// The wall clock minus the monotonic clock, in milliseconds, as of its last step.
  private var clockOffset: Int64?
  private var probeStart: Duration?
  private var load = HostLink.Load()
  /// A transfer is in progress until its group has a leader and, if it slept before, sleeps again.
  private var transfers: [GroupIdentity: (wasAsleep: Bool, deadline: Duration)] = [:]

  init(of runtime: HostRuntime) {
    self.runtime = runtime
    lane = runtime.hostLane
    func gauge(_ name: String, _ dimensions: (String, String)...) -> Gauge {
      Gauge(
        label: "raftlog.host.\(name)",
        dimensions: [("node", "\(runtime.configuration.id)")] + dimensions,
        factory: runtime.configuration.metrics)
    }
    var gauges: [(Gauge, (HostStatus) -> Int)] = [
      (gauge("leaders"), \.leaderCount), (gauge("disk_bytes"), \.diskBytes),
      (gauge("leaderless_groups"), { $0.replicas.count { $0.leadership?.leader == nil } }),
      (gauge("unreachable_hosts"), { $0.hosts.count { $0.leaderCount == nil } }),
      (gauge("ready"), { _ in runtime.readiness.isReady ? 1 : 0 }),
    ]
    for state in HostStatus.Replica.State.allCases {
      gauges.append(
        (gauge("groups", ("state", state.rawValue)), { $0.replicas.count { $0.state == state } }))
    }
    self.gauges = gauges
  }

  func tick() {
    guard !runtime.isClosed else { return }
    let (now, isRound) = (runtime.loop.now, tickCount.isMultiple(of: Self.ticksPerRound))
    tickCount += 1
    let problem = checkLanes() ?? checkDisk(at: now, probes: isRound)
    runtime.record(problem)
    checkClock()
    let (hosts, removed) = runtime.directory.withLock { ($0.hosts, $0.releasedHosts) }
    if removed.contains(runtime.configuration.id)
      || runtime.network.loads.values.contains(where: \.isReceiverRemoved)
    {
      runtime.recordRemoval()
    }
    let sheds =
      problem != nil || hosts.contains { $0.id == runtime.configuration.id && $0.isDraining }
    let entryBytes = runtime.configuration.options.engine.entryBytesMax
    let (isFull, isShort) = runtime.budget.withLock {
      (!$0.hasRoomForGroup, $0.isShort(forEntryBytes: entryBytes))
    }
    load.acceptsLeaders = !sheds && !isFull && runtime.readiness.isReady
    let directory = runtime.supervisor(of: 0)
    load.directoryIncarnation =
      directory?.replica?.state.withLock {
        $0.leadership == nil ? nil : $0.identity?.incarnation.high
      } ?? 0
    load.hasDirectoryLeader = directory?.replica?.state.withLock { $0.leadership?.leader } != nil
    if let id = directory?.replica?.state.withLock({
      $0.leadership == nil ? nil : $0.identity?.group
    }) {
      runtime.network.setCluster(id)
    }
    if isRound {
      directory?.signal()
      let status = runtime.status
      load.leaderCount = status.leaderCount
      for (gauge, value) in gauges { gauge.record(value(status)) }
      for replica in runtime.supervisors.compactMap(\.replica) {
        replica.fireAlarmIfDue(at: now)
        if isFull || isShort { replica.releaseSpace(endingHolds: isFull) }
      }
      if sheds || runtime.configuration.balancesLeaders { transferLeaders(status, sheds: sheds) }
      // The handshakes measure the round trips.
      runtime.loop.announce()
    }
    runtime.network.tick(
      load: load, hosts: hosts.compactMap { try? PeerAddress($0.id, at: $0.address) },
      removed: removed)
    runtime.loop.execute(at: now + runtime.electionTimeout / HostLink.silentTicksMax) { [self] in
      tick()
    }
  }

  /// Wakes the groups after a step of the wall clock. Otherwise the next entry of a sleeping group
  /// would have the old time, and could expire at once.
  private func checkClock() {
    let loop = runtime.loop
    let offset = Int64(clamping: loop.wallClockMilliseconds) - loop.now.totalMilliseconds
    guard clockOffset.map({ ($0 &- offset).magnitude > 1000 }) ?? true,
      exchange(&clockOffset, with: offset) != nil
    else { return }
    // A group that is awake now can fall asleep before it next reads the clocks.
    for delay in [Duration.zero, .seconds(5)] {
      loop.execute(after: delay) { [runtime] in
        for replica in runtime.supervisors.compactMap(\.replica) {
          runtime.pacer.add(.election, of: replica.group) { replica.wake() }
        }
      }
    }
  }

  private func checkLanes() -> Readiness? {
    var stalled: Set<GroupIdentity> = []
    for (lane, time) in runtime.pools.flatMap({ $0.replaceBlockedThreads() })
    where ![.capture, .query, .digest, .archive].contains(lane.kind) || time > .seconds(60) {
      // Only a node that is awake watches its lanes.
      runtime.supervisor(of: lane.group.generation)?.replica?.wake()
      // Archives have their own threads, and no request needs them.
      if lane.kind != .archive, time > runtime.configuration.stallTimeout {
        stalled.insert(lane.group)
      }
    }
    guard stalled.count >= LanePool.blockedGroupsMax else { return nil }
    return Readiness(
      .stateMachineStalled,
      "\(stalled.count) groups block their threads, such as \(stalled.map(\.name).max()!); check "
        + "their state machines and the disk")
  }

  private func checkDisk(at now: Duration, probes: Bool) -> Readiness? {
    if let probeStart, now - probeStart > runtime.configuration.stallTimeout {
      return Readiness(.diskStalled, "a write to \(runtime.configuration.directory) is blocked")
    }
    if probeStart == nil {
      probeStart = now
      let supervisors = probes ? runtime.supervisors : []
      if probes, nextCheck >= supervisors.count { nextCheck = 0 }
      let checked = supervisors.dropFirst(nextCheck).prefix(Self.fileChecksMax)
      nextCheck += checked.count
      lane.submit { [self] in
        for supervisor in checked { supervisor.checkFiles() }
        runtime.measureDisk(probes: probes)
        runtime.loop.execute { [self] in probeStart = nil }
      }
    }
    return runtime.disk.problem.map { Readiness(.diskStalled, $0) }
  }

  /// Gives leaders to the members that have fewer, or all of them if this host `sheds`.
  private func transferLeaders(_ status: HostStatus, sheds: Bool) {
    var counts = runtime.network.loads.filter(\.value.acceptsLeaders).mapValues(\.leaderCount)
    let initial = status.leaderCount
    guard let least = counts.values.min(), sheds || initial > least + 1 else { return }
    // The counts take a round to arrive. The order is random, because some transfers always fail.
    guard tickCount % (2 * Self.ticksPerRound) == 1 else { return }
    let now = runtime.loop.now
    transfers = transfers.filter { group, transfer in
      guard now < transfer.deadline, let supervisor = runtime.supervisor(of: group.generation)
      else { return false }
      return supervisor.successor != nil
        || supervisor.replica?.state.withLock {
          !$0.isAsleep && (transfer.wasAsleep || $0.leadership?.leader == nil)
        } == true
    }
    // On a stalled host, no replica can go back to sleep.
    let deadline = now + runtime.electionTimeout * (runtime.readiness.isReady ? 20 : 2)
    var (own, random) = (initial, SplitMix64(seed: runtime.loop.nextRandom()))
    for replica in status.replicas.filter({ $0.leadership?.isLeader == true }).shuffled(
      using: &random)
    {
      guard transfers.count < runtime.configuration.wakeUpsMax else { return }
      let members = runtime.directory.withLock { $0.record(of: replica.group)?.hosts } ?? []
      guard let supervisor = runtime.supervisor(of: replica.group.generation),
        let host = members.filter({ counts[$0] != nil }).min(by: { counts[$0]! < counts[$1]! }),
        sheds || own > counts[host]! + 1
      else { continue }
      // The other members are likely to give to the same host.
      counts[host]! += max(members.count - 1, 1)
      own -= 1
      transfers[replica.group] = (replica.state == .asleep, deadline)
      supervisor.successor = host
      supervisor.signal()
    }
  }
}
