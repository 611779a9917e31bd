// RebuiltSegment: a segment that is made of what is known, and not by appending to it.
//
// What must always hold: its file is whole and durable before it has its name. A crash leaves no half of a segment,
// which without a manifest would have to be taken for damage.

import LogBuffers
package import LogFormat
package import LogIO

/// What the log will say of a segment, and what makes its file.
package struct RebuiltSegment: Sendable {
  package let record: SegmentRecord
  private let header: SegmentHeader
  private let pieces: [(offset: Int, bytes: Bytes)]

  /// - Parameter pieces: what lies behind the header.
  init(
    _ record: SegmentRecord, _ header: SegmentHeader, _ pieces: [(offset: Int, bytes: Bytes)]
  ) {
    self.record = record
    self.header = header
    self.pieces = pieces
  }

  /// The name of the file until it is part of the log.
  package var temporaryName: String { DirectoryEvidence.Names.unfinished(record.fileName) }

  package var writing: [DiskStep] {
    // One that is sealed has no room behind what is written.
    [.create(temporaryName, zeros: record.seal == nil ? record.capacity : 0)]
      + [.write(temporaryName, header.encoded(), at: 0)]
      + pieces.map { .write(temporaryName, $0.bytes, at: $0.offset) }
      + [.sync(temporaryName), .close(temporaryName)]
  }

  package var naming: [DiskStep] {
    [.rename(temporaryName, to: record.fileName), .syncDirectory(nil)]
  }
}
