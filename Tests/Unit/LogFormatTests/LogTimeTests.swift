import LogBuffers
import LogFormat
import Testing

@Suite struct LogTimeTests {
  @Test(
    arguments: [
      (0, "1970-01-01T00:00:00.000Z"), (951_868_799_999, "2000-02-29T23:59:59.999Z"),
      (1_798_761_599_007, "2026-12-31T23:59:59.007Z"),
      (1_798_761_600_000, "2027-01-01T00:00:00.000Z"),
      (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
      (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
      (253_402_300_800_000, "253402300800000 ms after the epoch"),
    ] as [(UInt64, String)])
  func descriptionFollowsRFC3339(milliseconds: UInt64, text: String) {
    #expect(LogTime(milliseconds: milliseconds).description == text)
  }

  @Test func arithmeticStopsAtTheEndsOfTheRange() {
    let time = LogTime(milliseconds: 5000)
    #expect(time + .microseconds(1999) == LogTime(milliseconds: 5001))
    #expect(LogTime.epoch - time == .seconds(-5))
    #expect(time - .seconds(6) == .epoch)
    #expect(time + .seconds(Int64.max) == .max)
  }

  @Test func batchTakesTimesInOrderWithin49Days() throws {
    let start = LogTime(milliseconds: 1 << 40)
    let last = start + .milliseconds(UInt32.max)
    let entries = zip(1..., [start, start + .seconds(1), last]).map {
      Entry(index: $0, term: 1, time: $1, payload: [7])
    }
    var builder = BatchBuilder(group: Sample.group, firstIndex: 1)
    for entry in entries[..<2] { builder.append(entry) }
    let times = [start, start + .seconds(1), last, last + .milliseconds(1)]
    var fits: [Bool] = []
    for time in times { fits.append(builder.fits(payload: 1, term: 1, time: time, limit: 100)) }
    #expect(fits == [false, true, true, false])

    let batch = try Batch(encoding: entries, group: Sample.group)
    #expect(batch.header.firstTime == start && batch.header.lastTime == last)
    #expect(try batch.entries() == entries && batch.intactEntries(in: 1...3) == entries)
  }
}
