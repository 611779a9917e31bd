import LogFormat

/// Locates the parts of an encoded batch body and fixes its lengths and checksums after a mutation.
package enum BatchPatch {
  private static let codecOffset = 4
  private static let countOffset = 40
  private static let rawBytesOffset = 44
  private static let storedBytesOffset = 48
  private static let payloadChecksumOffset = 52
  private static let tableChecksumOffset = 56

  /// Returns the ranges of the body's header, payload and entry table, clamped to `range`.
  package static func parts(_ bytes: [UInt8], in range: Range<Int>) -> [Range<Int>] {
    guard range.count >= Layout.bodyHeader else { return range.isEmpty ? [] : [range] }
    let payload = range.lowerBound + Layout.bodyHeader
    let table = min(payload + storedBytes(bytes, range), range.upperBound)
    let end = min(table + count(bytes, range) * Layout.tableRow, range.upperBound)
    return [range.lowerBound..<payload, payload..<table, table..<end].filter { !$0.isEmpty }
  }

  /// Returns the size of the body in bytes according to its header.
  package static func size(_ bytes: [UInt8], in range: Range<Int>) -> Int {
    Layout.bodyHeader + storedBytes(bytes, range) + count(bytes, range) * Layout.tableRow
  }

  private static func count(_ bytes: [UInt8], _ range: Range<Int>) -> Int {
    Int(bytes.u32(at: range.lowerBound + countOffset))
  }

  private static func storedBytes(_ bytes: [UInt8], _ range: Range<Int>) -> Int {
    Int(bytes.u32(at: range.lowerBound + storedBytesOffset))
  }

  /// Applies `fixups` to the body at the start of `range`. The range may extend past the body.
  package static func fixUp(_ bytes: inout [UInt8], in range: Range<Int>, _ fixups: Fixups) {
    let bodyBytesMin = Layout.bodyHeader + Layout.tableRow
    guard range.count >= bodyBytesMin, fixups.contains(.body) else { return }
    let start = range.lowerBound
    if fixups.contains(.lengths) { fixUpLengths(&bytes, in: range) }
    let payload = start + Layout.bodyHeader
    let table = payload + storedBytes(bytes, range)
    let end = start + size(bytes, in: range)
    if end <= range.upperBound {
      if fixups.contains(.rows), bytes[start + codecOffset] == Codec.none.rawValue {
        fixUpRows(&bytes, payload: payload, table: table, end: end)
      }
      if fixups.contains(.payload) {
        bytes.set(bytes.crc32c(payload..<table), at: start + payloadChecksumOffset)
      }
      if fixups.contains(.table) {
        bytes.set(bytes.crc32c(table..<end), at: start + tableChecksumOffset)
      }
    }
    bytes.set(bytes.crc32c(start + 4..<payload), at: start)
  }

  /// Clamps the sizes in the header to `range`, and adjusts the entry lengths to add up to the
  /// uncompressed payload size.
  private static func fixUpLengths(_ bytes: inout [UInt8], in range: Range<Int>) {
    let start = range.lowerBound
    let available = range.count - Layout.bodyHeader
    let count = max(1, min(count(bytes, range), available / Layout.tableRow))
    let stored = min(storedBytes(bytes, range), available - count * Layout.tableRow)
    bytes.set(UInt32(count), at: start + countOffset)
    bytes.set(UInt32(stored), at: start + storedBytesOffset)
    if bytes[start + codecOffset] == Codec.none.rawValue {
      bytes.set(UInt32(stored), at: start + rawBytesOffset)
    }
    var remaining = bytes.u32(at: start + rawBytesOffset)
    for i in 0..<count {
      let lengthOffset = start + Layout.bodyHeader + stored + i * Layout.tableRow + 4
      let length = i == count - 1 ? remaining : min(bytes.u32(at: lengthOffset), remaining)
      bytes.set(length, at: lengthOffset)
      remaining -= length
    }
  }

  private static func fixUpRows(_ bytes: inout [UInt8], payload: Int, table: Int, end: Int) {
    var offset = payload
    for row in stride(from: table, to: end, by: Layout.tableRow) {
      let next = offset + Int(bytes.u32(at: row + 4))
      guard next <= table else { return }
      bytes.set(bytes.crc32c(offset..<next), at: row + 8)
      offset = next
    }
  }
}
