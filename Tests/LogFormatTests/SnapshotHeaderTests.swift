import LogBuffers
import LogFormat
import Testing

@Suite struct SnapshotHeaderTests {
  private let header = SnapshotHeader(
    group: UID(high: 1, low: 2), uid: UID(high: 3, low: 4), name: SnapshotName(index: 70, term: 6),
    configurationIndex: 12, configuration: Bytes("who belongs to it"))

  @Test func headerRoundTrips() throws {
    #expect(try SnapshotHeader(decoding: header.encoded.span) == header)
    #expect(header.bytes == header.encoded.count)
  }

  @Test func bitFlipsInHeaderAreDetected() {
    let valid = header.encoded.array
    for offset in valid.indices {
      for bit in 0..<8 {
        var bytes = valid
        bytes[offset] ^= 1 << UInt8(bit)
        let corrupt = Bytes(bytes)
        #expect(throws: FormatError.self) { _ = try SnapshotHeader(decoding: corrupt.span) }
      }
    }
  }

  @Test func truncatedHeaderIsRejected() {
    let valid = header.encoded
    for count in 0..<valid.count {
      let short = valid[0..<count]
      #expect(throws: FormatError.self) { _ = try SnapshotHeader(decoding: short.span) }
    }
  }

  @Test(arguments: [
    "snapshot-70", "snapshot-070-6", "snapshot-70-6.tmp", "snapshot--6", "snapshot-+7-6",
    "Snapshot-70-6", "snapshot-70-6-1", "",
  ])
  func malformedSnapshotNameIsRejected(_ text: String) {
    #expect(SnapshotName(text) == nil)
  }

  @Test func snapshotNamesRoundTripAndSortByIndex() {
    let name = SnapshotName(index: 70, term: 6)
    #expect(SnapshotName(name.description) == name)
    #expect(name < SnapshotName(index: 100, term: 6))
  }
}
