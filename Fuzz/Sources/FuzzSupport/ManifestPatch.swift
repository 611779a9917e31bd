import LogFormat

/// Locates the edits in a manifest file and fixes their lengths, numbers and checksums after a
/// mutation.
package struct ManifestPatch {
  private static let editMagic: UInt32 = 0x3145_4C52
  private static let editHeaderBytes = 24

  /// The byte range of each edit, excluding padding.
  private var edits: [Range<Int>] = []

  package init(_ bytes: [UInt8]) {
    var offset = Layout.manifestHeader
    while offset + Self.editHeaderBytes <= bytes.count {
      guard bytes.u32(at: offset) == Self.editMagic else {
        offset += Layout.sector
        continue
      }
      let size = min(Self.editHeaderBytes + Int(bytes.u32(at: offset + 8)), bytes.count - offset)
      edits.append(offset..<offset + size)
      offset += (size + Layout.sector - 1) / Layout.sector * Layout.sector
    }
  }

  /// Returns the byte ranges of the header fields and the edits.
  package func parts(_ bytes: [UInt8]) -> [Range<Int>] {
    [0..<min(72, bytes.count)].filter { !$0.isEmpty } + edits
  }

  package func fixUp(_ bytes: inout [UInt8], _ fixups: Fixups) {
    guard bytes.count >= Layout.manifestHeader else { return }
    if fixups.contains(.header) {
      bytes.set(bytes.crc32c(12..<Layout.manifestHeader), at: 8)
    }
    var previousChecksum = bytes.u32(at: 8)
    let firstNumber = bytes.u64(at: 64)
    for (i, edit) in edits.enumerated() {
      let offset = edit.lowerBound
      if fixups.contains(.lengths) {
        bytes.set(UInt32(edit.count - Self.editHeaderBytes), at: offset + 8)
      }
      if fixups.contains(.chain) { bytes.set(previousChecksum, at: offset + 12) }
      if fixups.contains(.numbers) { bytes.set(firstNumber &+ UInt64(i), at: offset + 16) }
      if fixups.contains(.edit) {
        bytes.set(bytes.crc32c(offset + 8..<edit.upperBound), at: offset + 4)
      }
      previousChecksum = bytes.u32(at: offset + 4)
    }
  }
}
