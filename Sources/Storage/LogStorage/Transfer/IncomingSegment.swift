// IncomingSegment: a segment that another member has sent, before it is part of the log; as a value that is looked at
// elsewhere, while the log goes on.
//
// What must always hold: each byte was found to be what its author sealed, and each frame, batch and term to follow from
// those before it, before any of it counts.

import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery

/// A whole segment, as its file lies here, and what it holds.
package struct VerifiedSegment: Sendable {
  package let info: SegmentInfo
  /// The name of the file until it is part of the log.
  package let fileName: String
  /// The terms of its entries.
  package let termRuns: TermRuns
  /// Its entries that say who the members are.
  package let configurations: [Entry]
  let header: SegmentHeader
  let end: SegmentEnd

  /// What the manifest says of it.
  func record(as number: UInt64) -> SegmentRecord {
    var record = SegmentRecord(
      header: header, as: number, capacity: info.bytes, durableThrough: end.ordinal)
    record.end = end
    record.seal = SegmentSeal(size: info.bytes, digest: info.digest)
    return record
  }
}

package struct IncomingSegment: Sendable {
  package let info: SegmentInfo
  private let group: UID

  package init(_ info: SegmentInfo, group: UID) {
    self.info = info
    self.group = group
  }

  /// Where the file is to be, synced, when `run` reads it. A crash leaves it behind, and the next opening removes it.
  package var fileName: String {
    // No segment has that number.
    DirectoryEvidence.Names.unfinished(
      SegmentName(sequence: 0, firstIndex: info.previous.index + 1).description)
  }

  /// Reads all of it.
  ///
  /// - Returns: nil if it is not what it was said to be.
  /// - Throws: `LogError` if it cannot be read.
  package func run(in directory: any StorageDirectory) throws(LogError) -> VerifiedSegment? {
    do throws(StorageError) {
      let file = try directory.open(fileName, .read)
      let front = try file.read(Layout.segmentHeader, at: 0)
      guard let header = try? SegmentHeader(decoding: front.span), isExpected(header),
        try file.size() == info.bytes,
        let footer = try? SegmentFooter.read(file, size: info.bytes, header: header)
      else { return nil }
      let scan = try SegmentScan.scan(file, header: header, limit: footer.offset)
      guard isWhole(scan), footer == scan.footer,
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
      && header.purpose != .shipped
  }

  /// The log has all of it: one that was cut back in it later would not have what lies behind.
  private func isWhole(_ scan: SegmentScan) -> Bool {
    scan.breaks.isEmpty && scan.unsupported == nil && scan.failure == nil
      && scan.digest == info.digest && scan.end.index == info.last.index
      && scan.end.term == info.last.term
  }

  private func configurations(
    _ scan: SegmentScan, _ file: any StorageFile
  ) throws(FormatError) -> [Entry] {
    var found: [Entry] = []
    for index in scan.configurations {
      let location = scan.batches[scan.batches.partitioningIndex { $0.lastIndex >= index }]
      let batch = try file.batch(at: location, seed: scan.header.seed)
      found += try batch.entries(in: index...index)
    }
    return found
  }
}
