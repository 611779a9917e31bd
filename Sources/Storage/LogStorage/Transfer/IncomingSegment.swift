import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery

/// A received segment that has passed verification and can be added to the log.
package struct VerifiedSegment: Sendable {
  package let info: SegmentInfo
  /// The temporary name that the file has until it is added to the log.
  package let fileName: String
  /// The terms of the segment's entries.
  package let termRuns: TermRuns
  /// The cluster configuration entries in the segment.
  package let configurations: [Entry]
  let header: SegmentHeader
  let end: SegmentEnd

  package var lastTime: LogTime { end.statistics.lastTime }

  /// Returns the manifest record for the segment under a local sequence number.
  func record(localSequence: UInt64) -> SegmentRecord {
    var record = SegmentRecord(
      header: header, localSequence: localSequence, capacity: info.bytes,
      durableThrough: end.ordinal)
    record.end = end
    record.seal = SegmentSeal(size: info.bytes, digest: info.digest)
    return record
  }
}

/// A sealed segment that was received from another node and is not verified yet.
///
/// Verification checks the file against the sender's digest and checks the order of its frames,
/// batches and terms. It can run on another thread while the engine continues.
package struct IncomingSegment: Sendable {
  package let info: SegmentInfo
  private let group: UID

  package init(_ info: SegmentInfo, group: UID) {
    self.info = info
    self.group = group
  }

  /// The temporary file that the caller must write and sync before calling `run(in:)`.
  ///
  /// Recovery deletes this file after a crash.
  package var fileName: String {
    // Sequence number 0 cannot collide with a real segment.
    DirectoryEvidence.FileNames.temporary(
      SegmentName(sequence: 0, firstIndex: info.previous.index + 1).description)
  }

  /// Reads and verifies the entire file.
  ///
  /// - Returns: The verified segment, or `nil` if the file is corrupt or does not match `info`. An
  ///   unreadable frame or footer also results in `nil`.
  /// - Throws: `LogError` for other I/O errors, such as a failure to open the file.
  package func run(in directory: any StorageDirectory) throws(LogError) -> VerifiedSegment? {
    do throws(StorageError) {
      let file = try directory.open(fileName, .read)
      let headerBytes = try file.read(Layout.segmentHeader, at: 0)
      guard let header = try? SegmentHeader(decoding: headerBytes.span), isExpected(header),
        try file.size() == info.bytes,
        let footer = try? SegmentFooter.read(file, size: info.bytes, header: header)
      else { return nil }
      let scan = try SegmentScan.scan(file, header: header, limit: footer.offset)
      guard isComplete(scan), footer == scan.footer,
        let configurations = try? configurations(scan, file)
      else { return nil }
      return VerifiedSegment(
        info: info, fileName: fileName, termRuns: TermRuns(scan.termRuns),
        configurations: configurations, header: header,
        end: scan.end(at: scan.end.ordinal))
    } catch {
      throw LogError(error)
    }
  }

  private func isExpected(_ header: SegmentHeader) -> Bool {
    header.group == group && header.uid == info.uid && header.previousIndex == info.previous.index
      && header.previousTerm == info.previous.term && !header.isReadOnly
      && header.purpose != .transferred
  }

  /// Returns whether the file is intact and ends exactly at `info.last`.
  ///
  /// If the sender truncated its log within the sealed segment, the file still contains the deleted
  /// entries and fails this check.
  private func isComplete(_ scan: SegmentScan) -> Bool {
    scan.breaks.isEmpty && scan.unsupported == nil && scan.failure == nil
      && scan.digest == info.digest && scan.end.index == info.last.index
      && scan.end.term == info.last.term
  }

  private func configurations(
    _ scan: SegmentScan, _ file: any StorageFile
  ) throws(FormatError) -> [Entry] {
    var entries: [Entry] = []
    for index in scan.configurations {
      let location = scan.batches[scan.batches.partitioningIndex { $0.lastIndex >= index }]
      let batch = try file.batch(at: location, header: scan.header)
      entries += try batch.entries(in: index...index)
    }
    return entries
  }
}
