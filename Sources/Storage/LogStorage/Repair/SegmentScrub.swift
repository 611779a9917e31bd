// SegmentScrub: a look at every byte of a segment, and the segment put together anew where it is damaged; as a
// value that is carried out elsewhere, while the log goes on.
//
// What must always hold: an entry is the log's if its index and term are those that the log has there, whoever has kept
// it (Log Matching, Raft section 5.3), and if it is what the damaged segment still says of it; a segment that is made
// anew holds all of the log's entries in the old one.

import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery

/// What a look at a segment has shown.
package enum SegmentHealth: Sendable {
  /// Each byte is what it should be.
  case sound
  /// What is wrong, and the entries that cannot be read because of it, if any.
  case damaged(SegmentFault, lacking: [ClosedRange<LogIndex>])
  /// It is damaged, and here is all of it.
  case remade(RebuiltSegment)
}

package struct SegmentScrub: Sendable {
  private let record: SegmentRecord
  private let header: SegmentHeader
  private let fileName: String
  /// Where the log leaves it, or is on its disk.
  private let end: SegmentEnd
  /// The first entry that the log has in it.
  private let first: LogIndex
  private let terms: TermTable
  /// What takes its place if it is damaged; nil to look only.
  private let successor: SegmentHeader?
  /// Entries that others have kept, in order.
  private let spares: [StoredBatch]

  init(
    _ record: SegmentRecord, group: UID, fileName: String? = nil, end: SegmentEnd,
    first: LogIndex, successor: SegmentHeader? = nil, spares: [StoredBatch] = []
  ) {
    self.record = record
    header = record.header(group: group)
    self.fileName = fileName ?? record.fileName
    self.end = end
    self.first = first
    var terms = TermTable(firstIndex: record.firstIndex, previousTerm: record.previousTerm)
    terms.append(TermRuns(end.termRuns), through: end.index)
    self.terms = terms
    self.successor = successor
    self.spares = spares
  }

  /// How much there is to read.
  package var bytes: Int { end.offset }

  /// Reads all of it.
  ///
  /// - Throws: `LogError` if the file cannot be opened, and may be in a moment. One that is not there is damaged.
  package func run(in directory: any StorageDirectory) throws(LogError) -> SegmentHealth {
    do throws(StorageError) {
      let file = try open(directory)
      let scan = try file.map(scanned)
      guard let fault = try fault(file, scan) else { return .sound }
      return remade(file, scan, because: fault)
    } catch {
      throw LogError(error)
    }
  }

  private func open(
    _ directory: any StorageDirectory
  ) throws(StorageError) -> (any StorageFile)? {
    do throws(StorageError) {
      let file = try directory.open(fileName, .read)
      // What the disk has is to be seen, and not what the memory remembers of it.
      file.forgetCached()
      return file
    } catch {
      guard error.isNotFound || error.isNoRegularFile else { throw error }
      return nil
    }
  }

  private func scanned(_ file: any StorageFile) throws(StorageError) -> SegmentScan {
    try SegmentScan.scan(file, header: header, limit: end.offset)
  }

  // MARK: What is wrong

  /// Returns the first problem in the segment, or `nil` if it is intact.
  private func fault(
    _ file: (any StorageFile)?, _ scan: SegmentScan?
  ) throws(StorageError) -> SegmentFault? {
    guard let file, let scan else { return .fileMissing }
    if let failure = scan.failure { return .unreadable(failure) }
    if let found = scan.breaks.first(where: { $0.ordinal <= end.ordinal }) {
      return .invalidFrame(found)
    }
    guard scan.end.offset == end.offset, scan.end.checksum == end.checksum else {
      return .endMismatch(offset: scan.end.offset, expected: end.offset)
    }
    let front = try file.readTolerantly(Layout.segmentHeader, at: 0).bytes
    guard let written = try? SegmentHeader(decoding: front.span),
      written.checksum == header.checksum
    else { return .headerMismatch }
    return record.seal.flatMap { fault($0, file, scan) }
  }

  private func fault(
    _ seal: SegmentSeal, _ file: any StorageFile, _ scan: SegmentScan
  ) -> SegmentFault? {
    guard scan.digest == seal.digest else { return .digestMismatch }
    do throws(FormatError) {
      let footer = try SegmentFooter.read(file, size: seal.size, header: header)
      return footer.digest == seal.digest ? nil : .footerMismatch
    } catch {
      return .invalidFooter(error)
    }
  }

  // MARK: Putting it together

  private func remade(
    _ file: (any StorageFile)?, _ scan: SegmentScan?, because fault: SegmentFault
  ) -> SegmentHealth {
    var copy = successor.map { SegmentCopy(header: $0) }
    let batches = scan?.readableBatches ?? []
    let remains = spares.isEmpty ? [:] : tables(file, scan)
    var lacking: [ClosedRange<LogIndex>] = []
    var next = first
    while next <= end.index {
      guard let found = own(next, file, batches) ?? spare(next, remains) else {
        let begin = lacking.last?.upperBound == next - 1 ? lacking.removeLast().lowerBound : next
        lacking.append(begin...next)
        next += 1
        continue
      }
      // A copy with a gap is none.
      if !lacking.isEmpty { copy = nil }
      do throws(FormatError) {
        try copy?.append(found.batch, found.indices)
      } catch {
        preconditionFailure("a batch that was checked is not what it was: \(error)")
      }
      next = found.indices.upperBound + 1
    }
    guard lacking.isEmpty, let copy else { return .damaged(fault, lacking: lacking) }
    return .remade(copy.sealed())
  }

  /// What the segment itself has of the log, from an entry on.
  private func own(
    _ index: LogIndex, _ file: (any StorageFile)?, _ batches: [BatchLocation]
  ) -> StoredBatch? {
    let i = batches.partitioningIndex { $0.lastIndex >= index }
    guard i < batches.count, batches[i].firstIndex <= index, let file,
      let batch = try? file.batch(at: batches[i], seed: header.seed)
    else { return nil }
    return terms.entries(of: batch, from: index, through: min(batches[i].lastIndex, end.index))
  }

  /// What others have kept of it.
  private func spare(_ index: LogIndex, _ remains: [LogIndex: BatchRow]) -> StoredBatch? {
    let i = spares.partitioningIndex { $0.indices.upperBound >= index }
    guard i < spares.count, spares[i].indices.contains(index) else { return nil }
    let last = min(spares[i].indices.upperBound, end.index)
    let found = terms.entries(of: spares[i].batch, from: index, through: last)
    return found.flatMap { agrees($0, with: remains) ? $0 : nil }
  }

  /// Index and term say which entry it is; where its checksum survived, that says so, too.
  private func agrees(_ found: StoredBatch, with remains: [LogIndex: BatchRow]) -> Bool {
    guard !remains.isEmpty, let rows = try? found.batch.rows() else { return remains.isEmpty }
    return found.indices.allSatisfy { index in
      let row = rows[Int(index - found.batch.header.firstIndex)]
      guard let own = remains[index], own.term == row.term else { return true }
      return own.checksum == row.checksum
    }
  }

  /// What damaged batches still say of their entries: their tables have checksums of their own.
  private func tables(
    _ file: (any StorageFile)?, _ scan: SegmentScan?
  ) -> [LogIndex: BatchRow] {
    var remains: [LogIndex: BatchRow] = [:]
    for found in scan?.breaks ?? [] {
      guard let file, let page = try? file.read(Layout.frame, at: found.offset),
        let frame = try? Frame(decoding: page.span, seed: header.seed), frame.kind == .batch,
        let body = try? file.read(frame.bodyBytes, at: found.offset + Layout.frame),
        let batch = try? Batch(body), batch.header.checksum == frame.bodyChecksum,
        let rows = try? batch.rows()
      else { continue }
      for (i, row) in rows.enumerated() { remains[batch.header.firstIndex + LogIndex(i)] = row }
    }
    return remains
  }
}

extension TermTable {
  /// The entries of a batch from `index` on that are those of a log with these terms; nil if the first is not.
  package func entries(
    of batch: Batch, from index: LogIndex, through last: LogIndex
  ) -> StoredBatch? {
    guard batch.header.indices.contains(index), let rows = try? batch.rows() else { return nil }
    var end = index
    while end <= min(last, batch.header.lastIndex),
      rows[Int(end - batch.header.firstIndex)].term == term(at: end)
    {
      end += 1
    }
    return end > index ? StoredBatch(batch, index...end - 1) : nil
  }
}
