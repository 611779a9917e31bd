import DequeModule

/// Runs the lanes of many groups on a few threads.
///
/// Invariants:
/// - A lane runs its work serially and in order. Lanes with work take turns, one item each.
/// - A blocked thread does not count toward the limit, up to the lanes of `blockedGroupsMax` groups.
final class LanePool: Sendable {
  /// A serial queue. The pool's lock protects its state.
  final class Lane: @unchecked Sendable {
    let pool: LanePool
    let (kind, group): (HostLane, GroupIdentity)
    /// Runs on the lane whenever it has no further work.
    fileprivate let didDrain: @Sendable () -> Void
    fileprivate var queue = Deque<@Sendable () -> Void>()
    fileprivate var start: Duration?
    fileprivate var itemCount: UInt64 = 0

    init(
      _ kind: HostLane, of group: GroupIdentity, in pool: LanePool,
      didDrain: @escaping @Sendable () -> Void = {}
    ) {
      (self.kind, self.group, self.pool, self.didDrain) = (kind, group, pool, didDrain)
    }

    /// See `NodeHost.progress`. A lane that waits for a thread is idle.
    var progress: UInt64? { pool.state.withLock { _ in start.map { _ in itemCount } } }

    func submit(_ work: @escaping @Sendable () -> Void) {
      pool.state.withLock { state in
        if queue.isEmpty, start == nil { state.ready.append(self) }
        queue.append(work)
      }
      pool.dispatch()
    }

    /// Waits for `work`, even if the task is cancelled.
    func perform<Value: Sendable>(_ work: @escaping @Sendable () throws -> Value) async throws
      -> Value
    {
      let promise = Promise<Value, any Error>()
      submit { promise.complete(Result(catching: work)) }
      return try await promise.result().get()
    }
  }

  private struct State {
    var ready = Deque<Lane>()
    var running: [Lane] = []
    var idle: [any PoolThread] = []
    var blockedCount = 0
    var isStopped = false
  }

  static let blockedGroupsMax = 16

  let kinds: [HostLane]
  private let threadsMax: Int
  private let patience: Duration
  private let platform: any HostPlatform
  private let clock: any NodeHost
  private let state = BargingMutex(State())

  /// Creates a pool without threads. One that spends `patience` on an item counts as blocked.
  init(_ kinds: [HostLane], threads: Int, patience: Duration, on platform: any HostPlatform) {
    (self.kinds, threadsMax, self.patience) = (kinds, threads, patience)
    (self.platform, clock) = (platform, platform.loops[0])
  }

  /// Replaces the blocked threads, and returns their lanes. Call this periodically.
  func replaceBlockedThreads() -> [(lane: Lane, time: Duration)] {
    defer { dispatch() }
    let now = clock.now
    return state.withLock { state in
      let blocked = state.running.map { ($0, now - $0.start!) }.filter { $0.1 >= patience }
      state.blockedCount = min(blocked.count, Self.blockedGroupsMax * kinds.count)
      return blocked
    }
  }

  /// Lets each thread exit once it is idle.
  func stop() {
    state.withLock { state in
      state.isStopped = true
      while let thread = state.idle.popLast() { thread.exit() }
    }
  }

  private func dispatch() {
    while let (thread, lane, work) = state.withLock({ startItem(&$0) }) {
      thread.run(for: lane.kind, of: lane.group.name) { [self] in
        work()
        if state.withLock({ _ in lane.queue.isEmpty }) { lane.didDrain() }
        state.withLock { state in
          lane.start = nil
          state.running.removeAll { $0 === lane }
          if !lane.queue.isEmpty { state.ready.append(lane) }
          let isSpare = state.running.count + state.idle.count >= threadsMax + state.blockedCount
          if isSpare || state.isStopped { thread.exit() } else { state.idle.append(thread) }
        }
        dispatch()
      }
    }
  }

  private func startItem(_ state: inout State) -> (any PoolThread, Lane, @Sendable () -> Void)? {
    guard !state.ready.isEmpty, state.running.count < threadsMax + state.blockedCount,
      let thread = state.idle.popLast() ?? platform.makeThread()
    else { return nil }
    let lane = state.ready.removeFirst()
    (lane.start, lane.itemCount) = (clock.now, lane.itemCount + 1)
    state.running.append(lane)
    return (thread, lane, lane.queue.removeFirst())
  }
}
