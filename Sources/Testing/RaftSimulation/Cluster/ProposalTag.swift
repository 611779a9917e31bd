// ProposalTag: how the payload of a simulated proposal begins.
//
// What must always hold: no two begin alike, and each says what follows it: a proposal is in the log whole,
// or not at all.

import LogBuffers
import LogFormat

struct ProposalTag: Hashable {
  static let countMax = 4

  let rawValue: UInt64

  /// Those of the entries of one proposal.
  static func row(of count: Int, using random: inout SplitMix64) -> [ProposalTag] {
    precondition(1...countMax ~= count)
    let name = random.next() & ~0xF
    return (0..<UInt64(count)).map { ProposalTag(rawValue: name | $0 << 2 | UInt64(count - 1)) }
  }

  private init(rawValue: UInt64) { self.rawValue = rawValue }

  init(of payload: Bytes) throws(FormatError) {
    var reader = ByteReader(payload.span)
    rawValue = try reader.u64()
  }

  /// The entry that has to follow; nil after the last one of a proposal.
  var next: ProposalTag? {
    rawValue >> 2 & 3 == rawValue & 3 ? nil : ProposalTag(rawValue: rawValue + 4)
  }

  var isFirst: Bool { rawValue >> 2 & 3 == 0 }
}

/// An entry that somebody was asked to take.
struct ProposedEntry {
  var tag: ProposalTag
  /// Of its payload.
  var checksum: UInt32
}
