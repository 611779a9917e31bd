import LogBuffers
import LogIO
import RaftRuntime
import SimulatedIO
import Synchronization
import Testing

@Suite struct IOThrottleTests {
  /// A manually advanced clock that records the total requested sleep time.
  private final class Clock: Sendable {
    private let times = Mutex((now: Duration.seconds(100), slept: Duration.zero))

    var now: Duration { times.withLock { $0.now } }
    func pass(_ time: Duration) { times.withLock { $0.now += time } }
    func rest(_ time: Duration) { times.withLock { $0.slept += time } }
    func takeRested() -> Duration {
      times.withLock { times in
        defer { times.slept = .zero }
        return times.slept
      }
    }
  }

  private let clock = Clock()
  private let pace: IOThrottle

  init() {
    let clock = clock
    pace = IOThrottle(now: { clock.now }, rest: { clock.rest($0) })
  }

  private func rest(after work: Duration) -> Duration {
    pace.keep { clock.pass(work) }
    return clock.takeRested()
  }

  @Test func backgroundIOIsThrottledWhileLogIsWritten() {
    #expect(rest(after: .milliseconds(5)) == .zero)
    pace.wrote()
    #expect(rest(after: .milliseconds(5)) == .milliseconds(20))
    // The sleep is capped, so that a disk stall does not cause an even longer pause.
    #expect(rest(after: .seconds(5)) == .milliseconds(250))
    #expect(rest(after: .milliseconds(5)) == .zero)
  }

  @Test func bypassDisablesThrottling() {
    pace.wrote()
    pace.hurry(true)
    #expect(rest(after: .milliseconds(5)) == .zero)
    pace.hurry(false)
    #expect(rest(after: .milliseconds(5)) == .milliseconds(20))
  }

  @Test func throttledDirectoryForwardsOperations() throws {
    let base = SimulatedDisk()
    let directory = ThrottledDirectory(base, pace)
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
