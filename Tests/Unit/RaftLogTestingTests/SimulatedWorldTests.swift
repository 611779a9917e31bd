import RaftLogTesting
import Testing

@Suite struct SimulatedWorldTests {
  @Test(arguments: [Duration.zero, .microseconds(1)])
  func onlyEventsThatKeepTheClockStillCountAsALoop(delay: Duration) {
    let world = SimulatedWorld(seed: 1, eventsPerInstantMax: 100)
    defer { world.shutdown() }
    let host = SimulatedHost(1, in: world)
    @Sendable func again() { host.execute(at: host.now + delay) { again() } }
    again()
    var steps = 0
    while steps < 2000, world.step(until: 1_000_000) { steps += 1 }
    #expect(world.hasDroppedEvent == (delay == .zero))
    #expect(steps == (delay == .zero ? 101 : 1000))
  }
}
