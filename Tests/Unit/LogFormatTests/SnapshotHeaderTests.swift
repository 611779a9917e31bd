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

  @Test(arguments: [
    LogPosition(), LogPosition(term: 2, index: 9), LogPosition(term: 6, index: 69),
  ])
  func boundaryAndTimeRoundTrip(_ boundary: LogPosition) throws {
    var header = header
    (header.boundary, header.time) = (boundary, LogTime(milliseconds: 9))
    let bytes = header.encoded
    #expect(try SnapshotHeader(decoding: bytes.span) == header)
    let fields = [80, 88, 96].map { UInt64(bytes.array[$0]) }
    #expect(fields == [70 - boundary.index, boundary.term, 9])
  }

  @Test func headerWithoutRetainedEntriesHasNoBoundary() {
    let bytes = header.encoded.array
    #expect(header.boundary == header.position)
    #expect(bytes[14] == 0 && bytes[76..<104].allSatisfy { $0 == 0 })
  }

  @Test(arguments: [(71, 1), (70, 1), (5, 7)] as [(UInt8, UInt8)])
  func impossibleBoundaryIsRejected(retained: UInt8, term: UInt8) {
    var bytes = header.encoded.array
    (bytes[80], bytes[88]) = (retained, term)
    let checksum = CRC32C.checksum(Bytes(Array(bytes[12...])).span)
    for i in 0..<4 { bytes[8 + i] = UInt8(truncatingIfNeeded: checksum >> (8 * i)) }
    let forged = Bytes(bytes)
    let error = #expect(throws: FormatError.self) { _ = try SnapshotHeader(decoding: forged.span) }
    #expect(error?.code == .inconsistent)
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
