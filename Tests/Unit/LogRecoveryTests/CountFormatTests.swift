import LogRecovery
import Testing

struct CountFormatTests {
  @Test func countsHaveNoThousandsSeparators() {
    #expect(RangeFormat.count(1, "entry", "entries") == "1 entry")
    #expect(RangeFormat.count(12345, "entry", "entries") == "12345 entries")
  }
}
