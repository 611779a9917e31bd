import LogBuffers
import LogIO
import RaftRuntime
import SimulatedIO
import Synchronization
import Testing

@Suite struct IOThrottleTests {
  /// A manually advanced clock that records the total requested sleep time.
  private final class ManualClock: Sendable {
    private let times = Mutex((now: Duration.seconds(100), slept: Duration.zero))

    var now: Duration { times.withLock { $0.now } }
    func advance(_ time: Duration) { times.withLock { $0.now += time } }
    func sleep(_ time: Duration) { times.withLock { $0.slept += time } }
    func takeSleepTime() -> Duration {
      times.withLock { times in
        defer { times.slept = .zero }
        return times.slept
      }
    }
  }

  private let clock = ManualClock()
  private let throttle: IOThrottle

  init() {
    let clock = clock
    throttle = IOThrottle(now: { clock.now }, sleep: { clock.sleep($0) })
  }

  private func sleepTime(after work: Duration) -> Duration {
    throttle.run { clock.advance(work) }
    return clock.takeSleepTime()
  }

  @Test func backgroundIOIsThrottledWhileLogIsWritten() {
    #expect(sleepTime(after: .milliseconds(5)) == .zero)
    throttle.recordLogWrite(taking: .milliseconds(35))
    #expect(sleepTime(after: .milliseconds(5)) == .milliseconds(20))
    // The sleep is capped, so that a disk stall does not cause an even longer pause.
    #expect(sleepTime(after: .seconds(5)) == .milliseconds(250))
    #expect(sleepTime(after: .milliseconds(5)) == .milliseconds(10))
    #expect(sleepTime(after: .milliseconds(5)) == .zero)
  }

  @Test func bypassDisablesThrottling() {
    throttle.recordLogWrite(taking: .milliseconds(35))
    throttle.setBypassed(true)
    #expect(sleepTime(after: .milliseconds(5)) == .zero)
    throttle.setBypassed(false)
    #expect(sleepTime(after: .milliseconds(5)) == .milliseconds(20))
  }

  @Test func throttledDirectoryForwardsOperations() throws {
    let base = SimulatedDisk()
    let directory = ThrottledDirectory(base, throttle)
    let file = try directory.open("a", .create)
    try file.write(Bytes("text"), at: 0)
    try file.sync()
    try directory.rename("a", to: "b")
    try directory.sync(nil)
    #expect(try base.open("b", .read).read(10, at: 0).text == "text")
    #expect(try directory.open("b", .read).read(10, at: 1).text == "ext")
    #expect(try directory.list().map(\.name) == ["b"])
  }
}
