import LogBuffers
package import LogFormat
package import LogIO

/// A segment assembled in memory, with its manifest record and the steps that create its file.
///
/// The file is complete and durable before it gets its final name. A crash therefore never leaves a
/// partial segment, which would look corrupt if the manifest were lost.
package struct RebuiltSegment: Sendable {
  package let record: SegmentRecord
  private let header: SegmentHeader
  private let chunks: [(offset: Int, bytes: Bytes)]

  /// Creates a segment from its header and the `chunks` of data that follow the header.
  init(
    _ record: SegmentRecord, _ header: SegmentHeader, _ chunks: [(offset: Int, bytes: Bytes)]
  ) {
    self.record = record
    self.header = header
    self.chunks = chunks
  }

  /// The name of the file until `renameSteps` have run.
  package var temporaryName: String { DirectoryEvidence.FileNames.temporary(record.fileName) }

  /// The steps that write and sync the file under its temporary name.
  package var writeSteps: [DiskStep] {
    // A sealed segment needs no space for appends.
    [.create(temporaryName, zeros: record.seal == nil ? record.capacity : 0)] + contentSteps
  }

  /// The steps that complete the file after it has been created.
  var contentSteps: [DiskStep] {
    [.write(temporaryName, header.encoded(), at: 0)]
      + chunks.map { .write(temporaryName, $0.bytes, at: $0.offset) }
      + [.sync(temporaryName), .close(temporaryName)]
  }

  /// The steps that durably give the file its final name.
  package var renameSteps: [DiskStep] {
    [.rename(temporaryName, to: record.fileName), .syncDirectory(nil)]
  }
}
