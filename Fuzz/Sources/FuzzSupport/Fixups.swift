package import LogFormat

/// The checksums, lengths and sequence numbers to recompute after a mutation.
///
/// Without fixups, almost every input would fail at the first checksum. If all fixups were always
/// applied, checksum failures would go untested. Mutators therefore apply a random subset.
package struct Fixups: OptionSet, Sendable {
  package let rawValue: UInt64

  package init(rawValue: UInt64) { self.rawValue = rawValue }

  /// The checksum of a file header.
  package static let header = Fixups(rawValue: 1 << 0)
  /// The checksum of a batch header. If this option is not set, batch bodies are left unchanged,
  /// even if `payload`, `table`, `rows` or `lengths` is set.
  package static let body = Fixups(rawValue: 1 << 1)
  /// The checksum of a batch's payload section.
  package static let payload = Fixups(rawValue: 1 << 2)
  /// The checksum of a batch's entry table.
  package static let table = Fixups(rawValue: 1 << 3)
  /// The payload checksum in each row of the entry table.
  package static let rows = Fixups(rawValue: 1 << 4)
  /// Length and offset fields.
  package static let lengths = Fixups(rawValue: 1 << 5)
  /// The checksum of each frame.
  package static let frame = Fixups(rawValue: 1 << 6)
  /// The checksum that links each frame or manifest edit to its predecessor.
  package static let chain = Fixups(rawValue: 1 << 7)
  /// Frame ordinals and manifest edit numbers.
  package static let numbers = Fixups(rawValue: 1 << 8)
  /// The checksums of a segment footer, and its copy of the header.
  package static let footer = Fixups(rawValue: 1 << 9)
  /// The checksum of a segment trailer.
  package static let trailer = Fixups(rawValue: 1 << 10)
  /// The file digest in a segment footer.
  package static let digest = Fixups(rawValue: 1 << 11)
  /// The checksum of each manifest edit.
  package static let edit = Fixups(rawValue: 1 << 12)

  package static let all = Fixups(rawValue: 1 << 13 - 1)
  /// All fixups that leave batch bodies unchanged.
  package static let outsideBatches = all.subtracting([.body, .payload, .table, .rows])

  /// Returns a random set of fixups.
  ///
  /// With probability 1/8, the set is empty. Otherwise, each fixup is included with probability
  /// 15/16.
  package static func random(using random: inout SplitMix64) -> Fixups {
    if random.next() % 8 == 0 { return [] }
    let omitted = random.next() & random.next() & random.next() & random.next()
    return Fixups(rawValue: all.rawValue & ~omitted)
  }
}
