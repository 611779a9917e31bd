import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

/// A segment file that is read without a manifest.
///
/// The end of the segment is derived from its footer or, failing that, from its frames. Values read
/// from the file are range-checked before they are used in arithmetic.
struct DetachedSegment {
  /// The current file name, which differs from `canonicalName` if the file was renamed.
  let fileName: String
  let header: SegmentHeader
  let fileBytes: Int
  /// The end of the segment, or `nil` if no footer was found. A segment without a footer may still
  /// be active.
  private(set) var end: SegmentEnd?
  /// The file size and digest that a manifest records for a sealed segment, or `nil` if no footer
  /// was found.
  private(set) var seal: SegmentSeal?
  /// The frame scan, or `nil` if a valid footer made the scan unnecessary.
  private var scan: SegmentScan?
  /// The terms of the readable entries in `scan`, including those after a break.
  private var termRuns: [TermRun] = []
  /// The file size in bytes to record in the synthesized manifest.
  ///
  /// If the file appears to have been truncated, its original size is unknown. The value is then
  /// `fileBytes + 1`, so that a scan reports the file as too short.
  private var capacity: Int

  /// Reads the header and footer, and scans the frames if there is no valid footer.
  init(_ fileName: String, in directory: any StorageDirectory) throws {
    let path = "\(directory.path)/\(fileName)"
    let file = try Self.open(fileName, in: directory)
    fileBytes = try file.size()
    capacity = fileBytes
    self.fileName = fileName
    header = try Self.header(of: file, bytes: fileBytes, path: path)
    try readEnd(file)
  }

  private static func open(
    _ name: String, in directory: any StorageDirectory
  ) throws -> any StorageFile {
    do {
      return try directory.open(name, .read)
    } catch {
      guard error.isNotFound else { throw error }
      throw CommandFailure(.noLog, "no log at \(directory.path)/\(name): no such file or directory")
    }
  }

  private static func header(
    of file: any StorageFile, bytes: Int, path: String
  ) throws -> SegmentHeader {
    let result = try file.readTolerantly(Layout.segmentHeader, at: 0)
    do throws(FormatError) {
      let header = try SegmentHeader(decoding: result.bytes.span)
      guard header.firstIndex <= Layout.indexMax, bytes <= Layout.segmentBytesMax * 2 else {
        throw FormatError(.outOfRange, "the first index or the file size is out of range")
      }
      return header
    } catch {
      if let failure = result.error { throw failure }
      switch error.code {
      case .badMagic, .truncated:
        throw CommandFailure(
          .noLog,
          "no log at \(path): \(error.message); specify a log directory or a segment file")
      case .unsupported:
        throw CommandFailure(
          .refused, "\(path): \(error.message); use the version that wrote the file")
      default:
        throw CommandFailure(
          .corrupt,
          "\(path) at byte \(error.offset): \(error.message); a segment with a corrupt header "
            + "cannot be read on its own, so specify its log directory instead")
      }
    }
  }

  private mutating func readEnd(_ file: any StorageFile) throws {
    let trailer = try file.readTolerantly(16, at: max(fileBytes - 16, 0)).bytes
    let footerOffset = try? SegmentFooter.offset(trailer: trailer.span)
    if let footerOffset, footerOffset < fileBytes,
      case .valid(let footer) = try footer(in: file, at: footerOffset)
    {
      end = SegmentEnd(
        ordinal: footer.lastOrdinal, offset: footer.offset, index: footer.lastIndex,
        term: footer.lastTerm, checksum: footer.lastChecksum, termRuns: footer.termRuns,
        statistics: .unknown)
      seal = SegmentSeal(size: fileBytes, digest: footer.digest)
      return
    }
    let scan = try SegmentScan.scan(file, header: header, limit: footerOffset)
    self.scan = scan
    termRuns = scan.termRuns.filter { $0.firstIndex <= scan.truncationAfterBreak ?? .max }
    for location in scan.batchesAfterBreak {
      let runs = try? file.batch(at: location, header: header).termRuns(from: location.firstIndex)
      for run in runs ?? []
      where run.firstIndex <= location.lastIndex && run.firstIndex >= header.firstIndex
        && run.term > termRuns.last?.term ?? header.previousTerm
      {
        termRuns.append(run)
      }
    }
    let isSealed =
      try scan.end.offset == footerOffset || footer(in: file, at: scan.end.offset).isPresent
    if isSealed {
      // The footer is corrupt, but all frames before it are intact.
      end = scan.end(at: scan.end.ordinal)
      seal = SegmentSeal(size: fileBytes, digest: scan.digest)
    } else if try scan.isFileTruncated(file) {
      capacity = fileBytes + 1
    }
  }

  /// The result of trying to decode a footer at a given offset.
  private enum FooterProbe {
    case valid(SegmentFooter)
    /// The magic number matches, but the footer is invalid.
    case corrupt
    case none

    var isPresent: Bool { if case .none = self { false } else { true } }
  }

  private func footer(in file: any StorageFile, at offset: Int) throws -> FooterProbe {
    let bytes = try file.readTolerantly(
      min(max(fileBytes - offset, 0), Layout.segmentBytesMax / 16), at: offset
    ).bytes
    do {
      let footer = try SegmentFooter(decoding: bytes.span, header: header, batchIndex: false)
      let isConsistent =
        footer.offset == offset && footer.lastIndex >= header.previousIndex
        && footer.lastIndex <= Layout.indexMax
      return isConsistent ? .valid(footer) : .corrupt
    } catch {
      return error.code == .badMagic || error.code == .truncated ? .none : .corrupt
    }
  }
}

extension DetachedSegment {
  /// The end of all readable data in the file, including batches after a corrupt range.
  private var readableEnd: SegmentEnd {
    if let end { return end }
    guard let scan else { preconditionFailure("a segment without a footer must have been scanned") }
    var end = scan.end(at: scan.end.ordinal)
    end.termRuns = termRuns
    if let last = scan.batchesAfterBreak.last {
      end.ordinal = max(end.ordinal, last.ordinal)
      end.offset = fileBytes
      end.index = max(end.index, last.lastIndex)
    }
    return end
  }

  /// The segment's sequence number in this directory.
  ///
  /// The number is taken from the file name, because a segment transferred from another node has
  /// that node's sequence number in its header. The header's number is used if the file name is not
  /// a segment name, or if the name and the header disagree on the first index.
  private var sequence: UInt64 {
    SegmentName(fileName).flatMap { $0.firstIndex == header.firstIndex ? $0.sequence : nil }
      ?? header.sequence
  }

  /// The file name under which a manifest would refer to this segment.
  var canonicalName: String {
    SegmentName(sequence: sequence, firstIndex: header.firstIndex).description
  }

  /// Whether the segment contains no frames. A damaged frame counts only if the writer appended it,
  /// because it may otherwise be part of an interrupted copy.
  private var isEmpty: Bool {
    let isDamaged = scan?.breaks.contains { $0.shape != .zeros } ?? false
    return readableEnd.ordinal == 0 && !(header.purpose == .roll && isDamaged)
  }

  /// Builds the manifest record for this segment.
  ///
  /// - Parameter next: The first index of the following segment, or `nil` for the last segment.
  private func record(endingBefore next: LogIndex?) -> SegmentRecord {
    var record = SegmentRecord(header: header, localSequence: sequence, capacity: capacity)
    record.seal = seal
    record.end = end
    guard let next else { return record }
    // Segments in a manifest must be contiguous, so make the record end just before `next`. If the
    // file ends earlier, the remaining entries are reported as missing.
    var end = readableEnd
    end.index = next - 1
    end.termRuns.removeAll { $0.firstIndex >= next }
    // A manifest needs a term for every entry. If corruption hides the term of the segment's first
    // entries, use the term of the entry before the segment, which is a lower bound.
    if end.index > header.previousIndex, end.termRuns.first?.firstIndex != header.firstIndex {
      end.termRuns.insert(
        TermRun(firstIndex: header.firstIndex, term: header.previousTerm), at: 0)
    }
    end.term = end.termRuns.last?.term ?? header.previousTerm
    record.end = end
    return record
  }

  /// Returns a read-only log directory that contains `segments` and a manifest synthesized from
  /// their headers.
  ///
  /// If segments overlap, the newer segment replaces all entries from its first index onward.
  static func directory(
    of segments: [DetachedSegment], over base: any StorageDirectory, path: String
  ) throws -> any StorageDirectory {
    let log = inLogOrder(segments)
    guard let first = log.first, let last = log.last else {
      throw CommandFailure(.lost, "\(path): no segment has a readable header")
    }
    var state = ManifestState(group: first.header.group, incarnation: first.header.uid)
    state.firstIndex = first.header.firstIndex
    state.previousTerm = first.header.previousTerm
    for (i, segment) in log.enumerated() {
      let next = i + 1 < log.count ? log[i + 1].header.firstIndex : nil
      state.segments.append(segment.record(endingBefore: next))
    }
    var contents: [String: Bytes] = [:]
    if let end = last.end {
      let empty = placeholderHeader(after: last, end)
      state.segments.append(SegmentRecord(header: empty, capacity: placeholderBytes))
      var writer = ByteWriter(capacity: placeholderBytes)
      let header = empty.encoded()
      writer.bytes(header.span)
      writer.fill(0, count: placeholderBytes - writer.count)
      contents[empty.fileName] = writer.finish()
    }
    // Use the highest possible edit number so that no frame can refer to a later edit, which would
    // make the manifest look stale.
    let manifest = ManifestImage(state: state, number: Layout.indexMax, preallocation: 0).bytes
    for name in ManifestHeader.names { contents[name] = manifest }
    let vote = VoteFile(
      generation: 0, state: HardState(), incarnation: state.incarnation, group: state.group)
    for name in VoteFile.names { contents[name] = vote.encoded() }
    let watermark = WatermarkRecord(incarnation: state.incarnation)
    contents[WatermarkRecord.fileName] = watermark.encodedFile()
    let names = log.map { ($0.canonicalName, $0.fileName) }
    return OverlayDirectory(
      path: path, base: base, contents: contents,
      baseNames: Dictionary(names, uniquingKeysWith: { $1 }))
  }

  private static let placeholderBytes = Layout.segmentHeader + Layout.page

  /// Returns the header of an empty placeholder segment that follows `last`.
  ///
  /// A log must end with an active segment, so the placeholder is needed if `last` is sealed.
  private static func placeholderHeader(
    after last: DetachedSegment, _ end: SegmentEnd
  ) -> SegmentHeader {
    SegmentHeader(
      purpose: .roll, group: last.header.group, uid: placeholderUID, salt: 0,
      sequence: last.sequence &+ 1, firstIndex: end.index + 1, previousTerm: end.term)
  }

  /// The ID of the placeholder segment, which exists only in memory.
  static let placeholderUID = UID(high: 0, low: 0)

  /// Returns the segments that form the log, in log order.
  ///
  /// A segment is omitted if any of the following is true:
  /// - Its group ID differs from that of the oldest segment.
  /// - It has no frames and is not the oldest segment.
  /// - A newer segment replaces it by starting at the same or a lower index.
  private static func inLogOrder(_ segments: [DetachedSegment]) -> [DetachedSegment] {
    let ordered = segments.sorted { $0.sequence < $1.sequence }
    var log: [DetachedSegment] = []
    for segment in ordered where segment.header.group == ordered[0].header.group {
      if segment.isEmpty, !log.isEmpty { continue }
      let first = segment.header.firstIndex
      // A repaired or repacked segment may be in the middle of the log.
      let last = segment.header.purpose.isReplacement ? max(first, segment.readableEnd.index) : .max
      log.removeAll { (first...last).contains($0.header.firstIndex) }
      log.insert(segment, at: log.partitioningIndex { $0.header.firstIndex > first })
    }
    return log
  }
}
