import RaftLogToolSupport
import Testing

@Suite struct TimeSpanTests {
  @Test(arguments: [("1s", 1), ("90 s", 90), ("30m", 1800), ("24h", 86400), ("7d", 604_800)])
  func durationWithUnitIsParsed(_ text: String, _ seconds: Int64) {
    #expect(TimeSpan(text)?.duration == .seconds(seconds))
  }

  @Test func millisecondsAreParsed() { #expect(TimeSpan("250ms")?.duration == .milliseconds(250)) }

  @Test(arguments: ["", "1", "s", "0s", "-1s", "1x", "1.5h", "9223372036854775807d", "1000000d"])
  func invalidDurationIsRejected(_ text: String) { #expect(TimeSpan(text) == nil) }
}
