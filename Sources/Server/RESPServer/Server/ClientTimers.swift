import RESPKeyspace
import RaftLog

/// The timeouts of all connections, which run in turns.
///
/// They share one timer, because SwiftNIO runs all due timers before it polls, and canceling one
/// takes time in proportion to their number. Use this class only on the event loop.
final class ClientTimers: @unchecked Sendable {
  struct Timer: Comparable {
    fileprivate let time: Duration
    fileprivate let serial: UInt64

    static func < (a: Self, b: Self) -> Bool { (a.time, a.serial) < (b.time, b.serial) }
  }

  private let node: ClusterNode
  private let host: any NodeHost
  private var timers = SortedMap<Timer, @Sendable () -> Void>()
  private var lastSerial: UInt64 = 0
  /// The time of the earliest check that is scheduled.
  private var checkTime: Duration?

  /// The longest wait. It limits the number of timers that an earlier check has made obsolete.
  private static let waitMax = Duration.milliseconds(250)

  init(_ node: ClusterNode, on host: any NodeHost) { (self.node, self.host) = (node, host) }

  /// Replaces `timer` with one that runs `work` after `delay`, unless the node stops first.
  func set(_ timer: inout Timer?, in delay: Duration, _ work: @escaping @Sendable () -> Void) {
    cancel(&timer)
    lastSerial += 1
    let new = Timer(time: host.now + delay, serial: lastSerial)
    timers.updateValue(work, forKey: new)
    timer = new
    scheduleCheck()
  }

  func cancel(_ timer: inout Timer?) {
    if let timer = timer.take() { timers.removeValue(forKey: timer) }
  }

  private func scheduleCheck() {
    guard let first = timers.first?.key.time, node.outcome == nil else { return }
    let time = min(first, host.now + Self.waitMax)
    guard checkTime.map({ time < $0 }) ?? true else { return }
    checkTime = time
    host.execute(at: time) { [self] in
      if checkTime == time { host.turns.enqueue(in: .clients) { [self] in check(at: host.now) } }
    }
  }

  private func check(at now: Duration) {
    while !host.turns.isTurnOver, let (timer, work) = timers.first, timer.time <= now {
      timers.removeValue(forKey: timer)
      work()
    }
    checkTime = nil
    scheduleCheck()
  }
}
