import Synchronization
import Logging

/// The `NodeHost` of one replica: its share of a host's loops, threads, connections and budget.
///
/// Its event loop owns the sessions and the node. Locks protect the rest.
final class ReplicaHost: SharedHost, @unchecked Sendable {
  struct State {
    var isAsleep = false
    /// Nil until the node has opened its log.
    var leadership: Leadership?
    /// Nil until the node listens.
    var identity: PeerIdentity?
    /// Whether another member has accepted the handshake of this one.
    var hasMetPeer = false
    fileprivate var lastCommit: (incarnation: UID, index: LogIndex)?
    fileprivate var alarm: Duration?
    fileprivate var lanes: [LanePool.Lane] = []
    fileprivate var node: NodeHandle?
    fileprivate var account = HostBudget.Account()
    fileprivate var (acceptsWork, acceptsLaneWork) = (true, true)
  }

  let group: GroupIdentity
  let runtime: HostRuntime
  let idleTimeout: Duration?
  let state = BargingMutex(State())
  /// Whether the log has been compared with a current record of the group.
  let isChecked = Atomic(false)
  private let loop: any NodeHost
  private let startedAsImport: Bool
  /// Called when the node has opened its log, has become the leader or has stopped.
  private let didChange: @Sendable () -> Void
  private lazy var sessions = GroupSessions(of: self)

  init(_ group: GroupIdentity, in runtime: HostRuntime, didChange: @escaping @Sendable () -> Void) {
    (self.group, self.runtime, self.didChange) = (group, runtime, didChange)
    startedAsImport = runtime.isImporting(group)
    let loops = runtime.platform.loops
    loop = loops[loops.count - 1 - Int(group.serial % UInt64(max(loops.count - 1, 1)))]
    idleTimeout = group == .directory ? nil : runtime.configuration.idleTimeout
  }

  var node: NodeHandle? { state.withLock { $0.node } }

  func attach(_ node: NodeHandle) {
    state.withLock { $0.node = node }
    nodeDidChange(isAsleep: false)
  }

  // MARK: Calls from the host, on any thread

  func receive(
    _ frame: GroupFrame, from host: NodeID, then completion: @escaping @Sendable () -> Void
  ) {
    loop.execute { [self] in
      sessions.receive(frame, from: host)
      completion()
    }
  }

  func linkChanged(to host: NodeID, isUp: Bool) {
    execute { [self] in sessions.linkChanged(to: host, isUp: isUp) }
  }

  func wake() { execute { [self] in node?.wake() } }

  func wake(ifConnectedToAny peers: [NodeID]) {
    execute { [self] in if peers.contains(where: isConnected) { node?.wake() } }
  }

  func releaseSpace(endingHolds: Bool) {
    execute { [self] in node?.releaseSpace(endingHolds: endingHolds) }
  }

  func fireAlarmIfDue(at now: Duration) {
    let isDue = state.withLock { $0.alarm.map { $0 <= now } == true && $0.alarm.take() != nil }
    if isDue { execute { [self] in node?.alarmDidFire() } }
  }

  // MARK: SharedHost

  var lastCommit: (incarnation: UID, index: LogIndex)? {
    get { state.withLock { $0.lastCommit } }
    set { state.withLock { $0.lastCommit = newValue } }
  }

  func nodeWasRolledBack() { if group == .directory { runtime.recordRollback() } }

  var plan: (foundingVersion: Int?, hosts: [NodeID]) {
    let record = runtime.directory.withLock { $0.record(of: group) }
    return (record?.founders.compactMap(\.version).min(), record?.hosts ?? [])
  }

  func nodeDidChange(isAsleep: Bool) {
    let lanes = state.withLock { state in
      let hadOpenFiles = state.account.keepsFilesOpen
      state.isAsleep = isAsleep
      runtime.budget.withLock { $0.setAwake(!isAsleep, &state.account) }
      return hadOpenFiles ? state.lanes : []
    }
    // A lane closes its files when it has drained.
    if isAsleep {
      for lane in lanes { lane.submit {} }
    } else {
      execute { [self] in sessions.dialAll() }
    }
  }

  func nodeDidChange(_ leadership: Leadership) {
    let previous = state.withLock { exchange(&$0.leadership, with: leadership) }
    // The directory group gets its ID after the node has begun to listen.
    if previous == nil, group == .directory {
      execute { [self] in
        if let identity = sessions.delegate?.hello.identity {
          state.withLock { $0.identity = identity }
        }
      }
    }
    if leadership.isLeader { didChange() }
    if let previous,
      (previous.leader, previous.isLeader) != (leadership.leader, leadership.isLeader)
    {
      runtime.publish(.leadershipChanged(group, leadership), about: group)
    }
  }

  func setAlarm(at time: Duration) { state.withLock { $0.alarm = min($0.alarm ?? time, time) } }

  func grant(usedBytes: Int, liveBytes: Int, unsyncedBytes: Int) -> (disk: Int, cache: Int) {
    state.withLock { state in
      runtime.budget.withLock {
        var grant = $0.grant(
          to: &state.account, usedBytes: usedBytes, liveBytes: liveBytes,
          unsyncedBytes: unsyncedBytes)
        // Deleting a group needs the directory group, so that may use the margins of all.
        if group == .directory {
          grant.disk = max(grant.disk, usedBytes + $0.freeBytes + runtime.disk.floor.bytes)
        }
        return grant
      }
    }
  }

  // MARK: NodeHost

  var now: Duration { loop.now }
  /// An imported replica starts as a sole voter, so it uses the time on which the hosts have agreed.
  var wallClockMilliseconds: UInt64 {
    guard startedAsImport, runtime.isImporting(group),
      let directory = runtime.supervisor(of: 0)?.replica?.node
    else { return loop.wallClockMilliseconds }
    return directory.time.milliseconds
  }
  var isOnLoop: Bool { loop.isOnLoop }
  var turns: TurnScheduler { loop.turns }
  func nextRandom() -> UInt64 { loop.nextRandom() }
  func sleep(_ time: Duration) { loop.sleep(time) }

  @discardableResult
  func execute(_ work: @escaping @Sendable () -> Void) -> Bool {
    state.withLock { $0.acceptsWork && loop.execute(work) }
  }

  func execute(at time: Duration, _ work: @escaping @Sendable () -> Void) {
    loop.execute(at: time) { [self] in if state.withLock({ $0.acceptsWork }) { work() } }
  }

  func execute(on kind: HostLane, _ work: @escaping @Sendable () -> Void) -> Bool {
    state.withLock { state in
      guard state.acceptsLaneWork else { return false }
      if let lane = state.lanes.first(where: { $0.kind == kind }) {
        lane.submit(work)
        return true
      }
      let lane = LanePool.Lane(kind, of: group, in: runtime.pool(for: kind)) { [self] in
        self.state.withLock { $0.account.keepsFilesOpen ? nil : $0.node }?.closeFiles(of: kind)
      }
      state.lanes.append(lane)
      lane.submit(work)
      return true
    }
  }

  func progress(of kind: HostLane) -> UInt64? {
    state.withLock { $0.lanes.first { $0.kind == kind } }?.progress
  }

  func shutdown() async {
    state.withLock { $0.acceptsWork = false }
    let drained = Promise<Void, Never>()
    if loop.execute({ drained.succeed(()) }) { _ = await drained.result() }
    let lanes = state.withLock { state in
      (state.acceptsLaneWork, state.node) = (false, nil)
      runtime.budget.withLock { $0.close(&state.account) }
      return state.lanes
    }
    // Do not wait for a store, which may never respond, or for a read without a client.
    for lane in lanes where lane.kind != .archive && lane.kind != .query {
      try? await lane.perform {}
    }
    state.withLock { $0.lanes = [] }
  }

  func listen(as localAddress: PeerAddress, _ delegate: any PeerDelegate) {
    sessions.listen(delegate)
    let identity = delegate.hello.identity
    state.withLock { $0.identity = identity }
    didChange()
  }

  func isConnected(to peer: NodeID) -> Bool { sessions.isOpen(to: peer) }
  func connect(_ addresses: [PeerAddress]) { sessions.connect(addresses) }
  func disconnect(_ peer: NodeID) { sessions.disconnect(peer) }
  func send(_ notice: SleepNotice, to peer: NodeID) { sessions.send(notice, to: peer) }
  /// A sole voter needs no peer, and an old copy of one must not lead the members that replaced it.
  func send(_ packet: Packet) -> Bool {
    (isChecked.load(ordering: .relaxed) || node?.isSoleVoter != true) && sessions.send(packet)
  }
  /// The network sends what it has whenever its loop gets to it.
  func flush() {}
  func announce() { sessions.announce() }

  func closeAll() {
    sessions.closeAll()
    // The node records its outcome later in this step.
    loop.execute(didChange)
  }
}
