import CLogSeed
import Dispatch
import RaftLogTesting

/// Fails a run in which an event never returns.
///
/// Such a loop cannot be interrupted, so the watchdog traps on its own thread. It counts its checks
/// instead of reading a clock, so that a suspended process does not look like a loop.
final class Watchdog: @unchecked Sendable {
  private let timer = DispatchSource.makeTimerSource(queue: DispatchQueue(label: "watchdog"))
  /// The event that was running at the latest check, and the number of checks that found it.
  private var observed: (event: Int, checks: Int)?

  /// One check is made per second. Events normally take microseconds.
  private static let checksMax = 30

  /// Calls `body`, and traps if one of the events of `world` runs for half a minute.
  static func watch(_ world: SimulatedWorld, seed: UInt64, during body: () throws -> Void) rethrows
  {
    let watchdog = Watchdog()
    watchdog.timer.setEventHandler { @Sendable in watchdog.check(world, seed: seed) }
    watchdog.timer.schedule(deadline: .now() + 1, repeating: 1)
    watchdog.timer.activate()
    defer { watchdog.timer.cancel() }
    try body()
  }

  private func check(_ world: SimulatedWorld, seed: UInt64) {
    guard let event = world.runningEvent else { return }
    let checks = observed.map { $0.event == event ? $0.checks + 1 : 1 } ?? 1
    observed = (event, checks)
    guard checks > Self.checksMax else { return }
    raftlog_set_current_seed(seed)
    fatalError("seed \(seed): at \(world.now / 1000) us: no progress: an event does not return")
  }
}
