import LogBuffers
import LogFormat

/// A unique ID stored in the first 8 bytes of each proposed entry.
///
/// The oracle uses tags to detect duplicated and partially committed proposals. Bits 0-1 hold the
/// proposal's entry count minus one, bits 2-3 hold the entry's position in the proposal, and the
/// remaining bits are a random proposal ID.
struct ProposalTag: Hashable {
  static let countMax = 4

  let rawValue: UInt64

  /// Returns the tags for a new proposal of `count` entries.
  static func makeTags(count: Int, using random: inout SplitMix64) -> [ProposalTag] {
    precondition(1...countMax ~= count)
    let proposalID = random.next() & ~0xF
    return (0..<UInt64(count)).map {
      ProposalTag(rawValue: proposalID | $0 << 2 | UInt64(count - 1))
    }
  }

  private init(rawValue: UInt64) { self.rawValue = rawValue }

  init(of payload: Bytes) throws(FormatError) {
    var reader = ByteReader(payload.span)
    rawValue = try reader.u64()
  }

  /// The tag of the proposal's next entry, or `nil` if this is its last entry.
  var next: ProposalTag? {
    rawValue >> 2 & 3 == rawValue & 3 ? nil : ProposalTag(rawValue: rawValue + 4)
  }

  var isFirst: Bool { rawValue >> 2 & 3 == 0 }
}

/// An entry that a simulated client has proposed.
struct ProposedEntry {
  var tag: ProposalTag
  /// The CRC32C of the payload.
  var checksum: UInt32
}
