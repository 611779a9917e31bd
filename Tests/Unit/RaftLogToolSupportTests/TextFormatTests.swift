import LogBuffers
import RaftLogToolSupport
import Testing

@Suite struct TextFormatTests {
  @Test func countsUseThousandsSeparatorsAndPlurals() {
    #expect(TextFormat.count(0) == "0")
    #expect(TextFormat.count(999) == "999")
    #expect(TextFormat.count(1_000) == "1,000")
    #expect(TextFormat.count(-1_234_567) == "-1,234,567")
    #expect(TextFormat.count(UInt64.max) == "18,446,744,073,709,551,615")
    #expect(TextFormat.count(1, "batch", "batches") == "1 batch")
    #expect(TextFormat.count(2, "batch", "batches") == "2 batches")
  }

  @Test func byteSizesShowDecimalOnlyIfInexact() {
    #expect(TextFormat.bytes(0) == "0 B")
    #expect(TextFormat.bytes(1023) == "1023 B")
    #expect(TextFormat.bytes(1024) == "1 KiB")
    #expect(TextFormat.bytes(1025) == "1.0 KiB")
    #expect(TextFormat.bytes(1536) == "1.5 KiB")
    #expect(TextFormat.bytes((1 << 20) - 1) == "1023.9 KiB")
    #expect(TextFormat.bytes(1 << 20) == "1 MiB")
    #expect(TextFormat.bytes((1 << 20) + 1) == "1.0 MiB")
    #expect(TextFormat.bytes(Int.max) == "7.9 EiB")
    #expect(TextFormat.bytes(-2048) == "-2 KiB")
  }

  @Test func decimalsRoundToRequestedPlaces() {
    #expect(TextFormat.decimal(0, 2) == "0.00")
    #expect(TextFormat.decimal(1.005, 1) == "1.0")
    #expect(TextFormat.decimal(0.096, 2) == "0.10")
    #expect(TextFormat.decimal(-2.5, 0) == "-3")
    #expect(TextFormat.decimal(-0.001, 2) == "0.00")
    #expect(TextFormat.decimal(.nan, 1) == "-")
    #expect(TextFormat.decimal(.infinity, 1) == "-")
  }

  @Test func indexRangesShowFirstAndLastIndex() {
    #expect(TextFormat.indices(3, 2) == "none")
    #expect(TextFormat.indices(3, 3) == "3")
    #expect(TextFormat.indices(3, 9) == "3-9")
  }

  @Test func controlCharactersAreEscaped() {
    #expect(TextFormat.escaped("a\u{1B}[2J\r\n\u{7F}\u{202E}ü") == "a\\x1b[2J\\r\\n\\x7f\\u{202e}ü")
    #expect(TextFormat.escaped(Bytes([0x41, 0xFF, 0x22, 0x5C, 0x00])) == "A\\xff\\\"\\\\\\x00")
  }

  @Test func wrappingPrefersBreaksAfterCommas() {
    #expect(TextFormat.wrapped("one, two, three", width: 9) == ["one, two,", "three"])
    #expect(TextFormat.wrapped("unbreakable", width: 3) == ["unbreakable"])
    #expect(TextFormat.wrapped("one, two and three", width: 9) == ["one, two", "and three"])
  }

  /// CJK characters and emoji occupy two columns, and combining marks occupy none.
  @Test func displayWidthCountsTerminalColumns() {
    #expect("plain".displayWidth == 5 && "".displayWidth == 0)
    #expect("長い名前".displayWidth == 8 && "한글".displayWidth == 4)
    #expect("naïve".displayWidth == 5 && "nai\u{308}ve".displayWidth == 5)
    #expect("📁".displayWidth == 2)
    #expect("長い".padded(6) == "長い  " && "長い".leftPadded(6) == "  長い")
    #expect("長い名前".padded(3) == "長い名前")
    #expect(TextFormat.wrapped("長い 名前", width: 8) == ["長い", "名前"])
  }
}
