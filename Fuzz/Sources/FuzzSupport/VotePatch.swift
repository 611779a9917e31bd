import LogFormat

/// Recomputes the checksum of a vote file after a mutation.
package enum VotePatch {
  /// The size of the fields at the start of the file. The remainder is zero padding.
  package static let fieldBytes = 112

  package static func fixUp(_ bytes: inout [UInt8], _ fixups: Fixups) {
    guard bytes.count >= Layout.voteFile, fixups.contains(.header) else { return }
    bytes.set(bytes.crc32c(12..<Layout.voteFile), at: 8)
  }
}
