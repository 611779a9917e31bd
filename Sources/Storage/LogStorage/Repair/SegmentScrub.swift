import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery

/// The result of scrubbing a segment.
package enum SegmentHealth: Sendable {
  /// The segment passed all checks.
  case intact
  /// The segment is corrupt. `missing` lists the entries that could not be recovered, if any.
  case corrupt(SegmentFault, missing: [ClosedRange<LogIndex>])
  /// The segment is corrupt, and a complete replacement was built.
  case rebuilt(RebuiltSegment)
}

/// Verifies a segment and optionally rebuilds it if it is corrupt.
///
/// Another thread can run the scrub while the engine continues.
///
/// Invariants:
/// - An entry from a peer is used only if its index and term match the local log (Log Matching,
///   Raft paper, section 5.3). If the entry's checksum is still readable in the corrupt segment,
///   the peer's entry must also have that checksum.
/// - A rebuilt segment contains every live entry of the original.
package struct SegmentScrub: Sendable {
  private let record: SegmentRecord
  private let header: SegmentHeader
  private let fileName: String
  /// The recorded end of the segment, or the synced end if the segment is active.
  private let end: SegmentEnd
  /// The index of the segment's first entry that is not compacted.
  private let first: LogIndex
  private let terms: TermTable
  /// The header for the rebuilt segment, or `nil` to verify without rebuilding.
  private let replacementHeader: SegmentHeader?
  /// Batches fetched from peers, sorted by index.
  private let peerBatches: [StoredBatch]

  init(
    _ record: SegmentRecord, group: UID, fileName: String? = nil, end: SegmentEnd,
    first: LogIndex, replacementHeader: SegmentHeader? = nil, peerBatches: [StoredBatch] = []
  ) {
    self.record = record
    header = record.header(group: group)
    self.fileName = fileName ?? record.fileName
    self.end = end
    self.first = first
    var terms = TermTable(firstIndex: record.firstIndex, previousTerm: record.previousTerm)
    terms.append(TermRuns(end.termRuns), through: end.index)
    self.terms = terms
    self.replacementHeader = replacementHeader
    self.peerBatches = peerBatches
  }

  /// The number of bytes to scan.
  package var bytes: Int { end.offset }

  /// Reads and verifies the entire segment. A missing file counts as corruption.
  ///
  /// - Throws: `LogError` if the file is inaccessible for another reason, which may be transient.
  package func run(in directory: any StorageDirectory) throws(LogError) -> SegmentHealth {
    do throws(StorageError) {
      let file = try open(directory)
      let scan = try file.map(scanFrames)
      guard let fault = try findFault(file, scan) else { return .intact }
      return rebuild(file, scan, fault: fault)
    } catch {
      throw LogError(error)
    }
  }

  private func open(
    _ directory: any StorageDirectory
  ) throws(StorageError) -> (any StorageFile)? {
    do throws(StorageError) {
      let file = try directory.open(fileName, .read)
      // Verify the data on the device, not a cached copy.
      file.dropPageCache()
      return file
    } catch {
      guard error.isNotFound || error.isNotRegularFile else { throw error }
      return nil
    }
  }

  private func scanFrames(_ file: any StorageFile) throws(StorageError) -> SegmentScan {
    try SegmentScan.scan(file, header: header, limit: end.offset)
  }

  // MARK: Verification

  /// Returns the first problem in the segment, or `nil` if it is intact.
  private func findFault(
    _ file: (any StorageFile)?, _ scan: SegmentScan?
  ) throws(StorageError) -> SegmentFault? {
    guard let file, let scan else { return .fileMissing }
    if let failure = scan.failure { return .unreadable(failure) }
    if let segmentBreak = scan.breaks.first(where: { $0.ordinal <= end.ordinal }) {
      return .invalidFrame(segmentBreak)
    }
    guard scan.end.offset == end.offset, scan.end.checksum == end.checksum else {
      return .endMismatch(offset: scan.end.offset, expected: end.offset)
    }
    let headerBytes = try file.readTolerantly(Layout.segmentHeader, at: 0).bytes
    guard let written = try? SegmentHeader(decoding: headerBytes.span),
      written.checksum == header.checksum
    else { return .headerMismatch }
    return record.seal.flatMap { findFault($0, file, scan) }
  }

  private func findFault(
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

  // MARK: Rebuilding

  private func rebuild(
    _ file: (any StorageFile)?, _ scan: SegmentScan?, fault: SegmentFault
  ) -> SegmentHealth {
    var copy = replacementHeader.map { SegmentCopy(header: $0) }
    let batches = scan?.readableBatches ?? []
    let localRows = peerBatches.isEmpty ? [:] : survivingRows(file, scan)
    var missing: [ClosedRange<LogIndex>] = []
    var next = first
    while next <= end.index {
      guard let stored = localBatch(next, file, batches) ?? peerBatch(next, localRows) else {
        let begin = missing.last?.upperBound == next - 1 ? missing.removeLast().lowerBound : next
        missing.append(begin...next)
        next += 1
        continue
      }
      // The segment cannot be rebuilt with a gap. Continue only to list the missing entries.
      if !missing.isEmpty { copy = nil }
      do throws(FormatError) {
        try copy?.append(stored.batch, stored.indices)
      } catch {
        preconditionFailure("cannot copy a verified batch: \(error)")
      }
      next = stored.indices.upperBound + 1
    }
    guard missing.isEmpty, let copy else { return .corrupt(fault, missing: missing) }
    return .rebuilt(copy.sealed())
  }

  /// Reads the batch that contains `index` from the segment file, and restricts it to the live
  /// entries from `index` onward. Returns `nil` if the file has no intact copy of that entry.
  private func localBatch(
    _ index: LogIndex, _ file: (any StorageFile)?, _ batches: [BatchLocation]
  ) -> StoredBatch? {
    let i = batches.partitioningIndex { $0.lastIndex >= index }
    guard i < batches.count, batches[i].firstIndex <= index, let file,
      let batch = try? file.batch(at: batches[i], seed: header.seed)
    else { return nil }
    return terms.entries(of: batch, from: index, through: min(batches[i].lastIndex, end.index))
  }

  /// Returns the peer batch that contains `index`, restricted to the entries from `index` onward
  /// whose terms match the local log.
  ///
  /// Returns `nil` if there are no such entries, or if any of their checksums conflicts with
  /// `localRows`.
  private func peerBatch(_ index: LogIndex, _ localRows: [LogIndex: BatchRow]) -> StoredBatch? {
    let i = peerBatches.partitioningIndex { $0.indices.upperBound >= index }
    guard i < peerBatches.count, peerBatches[i].indices.contains(index) else { return nil }
    let last = min(peerBatches[i].indices.upperBound, end.index)
    let stored = terms.entries(of: peerBatches[i].batch, from: index, through: last)
    return stored.flatMap { checksumsMatch($0, with: localRows) ? $0 : nil }
  }

  /// Returns whether the checksums of a peer's entries agree with `localRows`. An entry is compared
  /// only if `localRows` has a row with the same index and term.
  private func checksumsMatch(_ stored: StoredBatch, with localRows: [LogIndex: BatchRow]) -> Bool {
    guard !localRows.isEmpty, let rows = try? stored.batch.rows() else { return localRows.isEmpty }
    return stored.indices.allSatisfy { index in
      let row = rows[Int(index - stored.batch.header.firstIndex)]
      guard let local = localRows[index], local.term == row.term else { return true }
      return local.checksum == row.checksum
    }
  }

  /// Returns the entry table rows that are still readable in corrupt batches, keyed by entry index.
  ///
  /// A batch's entry table has one row per entry, which includes the entry's term and checksum. The
  /// table has its own checksum, so it can be trusted even if the payloads are corrupt.
  private func survivingRows(
    _ file: (any StorageFile)?, _ scan: SegmentScan?
  ) -> [LogIndex: BatchRow] {
    var localRows: [LogIndex: BatchRow] = [:]
    for segmentBreak in scan?.breaks ?? [] {
      guard let file, let page = try? file.read(Layout.frameHeader, at: segmentBreak.offset),
        let frame = try? Frame(decoding: page.span, seed: header.seed), frame.kind == .batch,
        let body = try? file.read(frame.bodyBytes, at: segmentBreak.offset + Layout.frameHeader),
        let batch = try? Batch(body), batch.header.checksum == frame.bodyChecksum,
        let rows = try? batch.rows()
      else { continue }
      for (i, row) in rows.enumerated() { localRows[batch.header.firstIndex + LogIndex(i)] = row }
    }
    return localRows
  }
}

extension TermTable {
  /// Returns the entries of `batch` from `index` through `last`, stopping before the first entry
  /// whose term differs from this table.
  ///
  /// Returns `nil` if that leaves no entries, if the batch does not contain `index`, or if its
  /// entry table cannot be decoded.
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
