import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery

/// The result of scrubbing a segment.
package enum SegmentHealth: Sendable {
  /// The segment passed all checks.
  case intact
  /// The segment is corrupt. `missing` lists the entries of the unreadable batches, if any, and
  /// `partial` describes the batches among them whose entry table is intact. `fetched` has the
  /// entries of the unreadable batches that are intact or came from peers.
  case corrupt(
    SegmentFault, missing: [ClosedRange<LogIndex>], partial: [PartialBatch], fetched: [StoredBatch])
  /// The segment is corrupt, and a complete replacement was built.
  case rebuilt(RebuiltSegment)
}

/// A corrupt batch whose entries can be verified and repaired individually.
package struct PartialBatch: Sendable {
  package let indices: ClosedRange<LogIndex>
  /// The entries that pass their own checksums or have been fetched.
  package let intact: RangeSet<LogIndex>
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
    self.peerBatches = peerBatches.sorted { $0.indices.lowerBound < $1.indices.lowerBound }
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
    if record.end == nil, case let bytes = try file.size(), bytes < record.capacity {
      return .shortFile(bytes: bytes, expected: record.capacity)
    }
    guard let seal = record.seal else { return nil }
    if let fault = findFault(seal, file, scan) { return fault }
    let size = try file.size()
    return size == seal.size ? nil : .sizeMismatch(bytes: size, expected: seal.size)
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
    let corruptBatches = corruptBatches(file, scan)
    var missing: [ClosedRange<LogIndex>] = []
    var (partial, fetched) = ([PartialBatch](), [StoredBatch]())
    var next = first
    while next <= end.index {
      var found = localBatch(next, file, batches)
      var last = next
      let isLocal = found != nil
      if found == nil,
        let corrupt = corruptBatches.lazy.compactMap({ [next] in
          terms.entries(of: $0, from: next, through: end.index)
        }).first
      {
        let runs = reassemble(corrupt)
        last = corrupt.indices.upperBound
        if runs.first?.indices == corrupt.indices {
          found = runs.first
        } else {
          fetched += runs
          partial.append(
            PartialBatch(indices: corrupt.indices, intact: RangeSet(runs.map { Range($0.indices) }))
          )
        }
      } else if found == nil {
        found = peerBatch(next)
      }
      guard let stored = found else {
        let begin = missing.last?.upperBound == next - 1 ? missing.removeLast().lowerBound : next
        missing.append(begin...last)
        next = last + 1
        continue
      }
      if !isLocal { fetched.append(stored) }
      // The segment cannot be rebuilt with a gap. Continue only to list the missing entries.
      if !missing.isEmpty { copy = nil }
      do throws(FormatError) {
        try copy?.append(stored.batch, stored.indices)
      } catch {
        preconditionFailure("cannot copy a verified batch: \(error)")
      }
      next = stored.indices.upperBound + 1
    }
    guard missing.isEmpty, let copy else {
      return .corrupt(fault, missing: missing, partial: partial, fetched: fetched)
    }
    return .rebuilt(copy.sealed())
  }

  /// Reads the batch that contains `index` from the segment file, and restricts it to the live
  /// entries from `index` onward. Returns `nil` if the file has no intact copy of that entry.
  private func localBatch(
    _ index: LogIndex, _ file: (any StorageFile)?, _ batches: [BatchLocation]
  ) -> StoredBatch? {
    let i = batches.partitioningIndex { $0.lastIndex >= index }
    guard i < batches.count, batches[i].firstIndex <= index, let file,
      let batch = try? file.batch(at: batches[i], header: header)
    else { return nil }
    return terms.entries(of: batch, from: index, through: min(batches[i].lastIndex, end.index))
  }

  /// Returns the peer batch that contains `index`, restricted to the entries from `index` onward
  /// whose terms match the local log.
  private func peerBatch(_ index: LogIndex) -> StoredBatch? {
    let i = peerBatches.partitioningIndex { $0.indices.upperBound >= index }
    guard i < peerBatches.count, peerBatches[i].indices.contains(index) else { return nil }
    let last = min(peerBatches[i].indices.upperBound, end.index)
    return terms.entries(of: peerBatches[i].batch, from: index, through: last)
  }

  /// Combines the intact entries of a corrupt batch with those from peers that match its entry
  /// table, and returns one batch for each run of consecutive entries.
  ///
  /// Only a run of all entries may replace the batch, so that a proposal is replicated atomically.
  private func reassemble(_ corrupt: StoredBatch) -> [StoredBatch] {
    guard let rows = try? corrupt.batch.rows() else { return [] }
    let intact = corrupt.batch.intactEntries(in: corrupt.indices)
    var available = Dictionary(uniqueKeysWithValues: intact.map { ($0.index, $0) })
    var runs: [[Entry]] = []
    for index in corrupt.indices {
      if available[index] == nil, let fetched = peerBatch(index) {
        for entry in fetched.batch.intactEntries(in: fetched.indices) {
          available[entry.index] = entry
        }
      }
      let row = rows[Int(index - corrupt.batch.header.firstIndex)]
      guard let entry = available[index], entry.checksum == row.checksum,
        entry.payload.count == row.length
      else { continue }
      if runs.last?.last?.index != index - 1 { runs.append([]) }
      runs[runs.count - 1].append(entry)
    }
    return runs.compactMap { entries in
      let batch = try? Batch(
        encoding: entries, group: header.group,
        compression: corrupt.batch.header.codec == .none ? .none : .automatic)
      return batch.map { StoredBatch($0, $0.header.indices) }
    }
  }

  /// Returns the corrupt batches whose headers and entry tables are valid.
  private func corruptBatches(_ file: (any StorageFile)?, _ scan: SegmentScan?) -> [Batch] {
    var batches: [Batch] = []
    for segmentBreak in scan?.breaks ?? [] {
      guard let file, let page = try? file.read(Layout.frameHeader, at: segmentBreak.offset),
        let frame = try? Frame(decoding: page.span, seed: header.seed), frame.kind == .batch,
        let body = try? file.readTolerantly(
          frame.bodyBytes, at: segmentBreak.offset + Layout.frameHeader
        ).bytes,
        let batch = FrameBody(body, of: frame, group: header.group).batch
      else { continue }
      batches.append(batch)
    }
    return batches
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
    // By Log Matching, the earlier entries match if the last one does.
    let limit = min(last, batch.header.lastIndex)
    if limit >= index, rows[Int(limit - batch.header.firstIndex)].term == term(at: limit),
      term(at: index) != nil
    {
      return StoredBatch(batch, index...limit)
    }
    var end = index
    while end <= min(last, batch.header.lastIndex),
      rows[Int(end - batch.header.firstIndex)].term == term(at: end)
    {
      end += 1
    }
    return end > index ? StoredBatch(batch, index...end - 1) : nil
  }
}
