/// The sizes and limits of the on-disk format. Sizes are in bytes. See `Docs/Internals/Format.md`.
///
/// The sizes used for every entry are `@inlinable`, because default cross-module optimization
/// covers only public declarations.
@usableFromInline package enum Layout {
  /// The alignment of frames. Alignment ensures that an append never rewrites a block containing
  /// acknowledged data, and lets recovery locate frames after a corrupt region.
  @inlinable package static var page: Int { 4096 }
  /// The unit that a disk is assumed to write atomically.
  @inlinable package static var sector: Int { 512 }
  /// The padding byte. It is nonzero to distinguish padding from unwritten space.
  package static let padding: UInt8 = 0xA5
  /// The size of a `SegmentHeader`.
  package static let segmentHeader = 4096
  /// The size of a frame header.
  @inlinable package static var frameHeader: Int { 64 }
  /// The size of a `BatchHeader`.
  @inlinable package static var bodyHeader: Int { 72 }
  /// The size of one row in a batch's entry table.
  @inlinable package static var tableRow: Int { 16 }
  /// The size of a `VoteFile`.
  package static let voteFile = 512
  /// The size of a `ManifestHeader`.
  package static let manifestHeader = 512

  /// The maximum index, term, sequence number, generation or edit number. Decoders reject larger
  /// values so that additions cannot overflow.
  package static let indexMax: UInt64 = 1 << 62
  /// The maximum segment sequence number. A file named with a larger number is not treated as a
  /// segment, so a stray file cannot exhaust the counter.
  package static let sequenceMax: UInt64 = 1 << 48
  /// The maximum payload size of an entry, regardless of the configured limit.
  package static let entryBytesMax = 64 << 20
  /// The maximum number of entries in a batch.
  package static let batchEntriesMax = 1 << 20
  /// The maximum size of an encoded batch, including its header and entry table.
  package static let bodyBytesMax = entryBytesMax + batchEntriesMax * tableRow + bodyHeader
  /// The maximum size of a segment.
  package static let segmentBytesMax = 4 << 30
  /// The maximum size of a manifest edit, which may contain the entire manifest state. The decoder
  /// checks that all of an edit's bytes are present before it allocates memory.
  package static let editBytesMax = 256 << 20

  /// Rounds a byte count up to a multiple of the page size.
  @inlinable package static func roundUpToPage(_ count: Int) -> Int {
    (count + page - 1) / page * page
  }
}

/// The on-disk format version that raftlog writes.
package enum FormatVersion {
  package static let major: UInt16 = 2
  package static let minor: UInt16 = 0

  /// Returns the error for a file with another major version, or with unknown `features`.
  package static func error(for file: String, major: UInt16, features: FeatureBits? = nil)
    -> FormatError
  {
    let format = "\(file) format \(major)" + (features.map { " with \($0)" } ?? "")
    let problem =
      major < Self.major
      ? "\(file) format \(major) is from a development build; export the data with that build"
      : "\(format) requires a newer version of raftlog"
    return FormatError(.unsupported, problem, at: 12)
  }
}

/// The optional format features that a file uses, grouped by their effect on older readers.
///
/// An unknown `compatible` bit can be ignored. An unknown `readOnlyCompatible` bit makes the file
/// read-only. An unknown `incompatible` bit prevents both reading and writing.
package struct FeatureBits: Hashable, Sendable {
  package var compatible: UInt32
  package var readOnlyCompatible: UInt32
  package var incompatible: UInt32

  package init(compatible: UInt32 = 0, readOnlyCompatible: UInt32 = 0, incompatible: UInt32 = 0) {
    self.compatible = compatible
    self.readOnlyCompatible = readOnlyCompatible
    self.incompatible = incompatible
  }

  /// The supported features. None are defined yet.
  package static let known = FeatureBits()

  /// Returns the access permitted to a file with these features and the given major version.
  package func access(major: UInt16) -> FormatAccess {
    if major != FormatVersion.major || incompatible & ~Self.known.incompatible != 0 {
      return .unsupported
    }
    return readOnlyCompatible & ~Self.known.readOnlyCompatible != 0 ? .readOnly : .readWrite
  }
}

/// The access that a file's format version and feature bits permit.
package enum FormatAccess: Sendable {
  case readWrite, readOnly, unsupported
}
