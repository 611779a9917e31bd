import RaftRuntime
import Testing

@Suite struct TimerCoalescerTests {
  @Test func onlyAnEarlierDeadlineNeedsAnotherTimer() {
    var timer = TimerCoalescer()
    let needsTimer = [5, 5, 6, 4].map { timer.arm(for: .seconds($0)) }
    #expect(needsTimer == [true, false, false, true])
  }

  @Test func supersededTimerDoesNotClearThePendingDeadline() {
    var timer = TimerCoalescer()
    _ = timer.arm(for: .seconds(5))
    _ = timer.arm(for: .seconds(4))
    timer.fired(for: .seconds(4))
    let afterPendingTimer = timer.arm(for: .seconds(6))
    timer.fired(for: .seconds(5))
    let afterSupersededTimer = timer.arm(for: .seconds(6))
    #expect(afterPendingTimer && !afterSupersededTimer)
  }
}
