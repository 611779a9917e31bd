import LogBuffers
import LogFormat
import LogIO
import LogRecovery

/// The state, index range and space usage of one segment, as shown by `ls` and `stat`.
struct SegmentSummary {
  enum State: String {
    /// The segment receives new appends.
    case active
    /// The segment is complete, and the manifest records its seal.
    case sealed
    /// The segment is complete, but its footer has not been written yet.
    case ended
    /// Recovery or repair discarded the segment's tail. The discarded bytes stay in the file for
    /// diagnosis.
    case cut
    case corrupt
    /// The file exists but cannot be opened, so its contents may be intact.
    case unreadable
    case missing
  }

  let name: String
  let state: State
  let firstIndex: LogIndex
  /// The index of the last log entry in the segment. Less than `firstIndex` if there is none.
  let lastIndex: LogIndex
  /// The number of batches, or `nil` if neither the frames nor the footer's batch index were read.
  let batchCount: Int?
  /// The file size in bytes, or `nil` if the file is missing.
  let fileBytes: Int?
  let termRuns: [TermRun]
  /// The last index that `termRuns` covers. Those of a scan end at the first damaged frame.
  let termsEnd: LogIndex
  /// Whether the frames were scanned. If not, the summary is based on the footer and the manifest.
  let isScanned: Bool
  /// The classification of the file's bytes as live, free, corrupt and so on. The extents add up to
  /// the file size, or to the expected size if the file is missing.
  let extentMap: ExtentMap

  init(_ segment: SegmentEvidence, in inspection: Inspection) throws {
    let record = segment.record
    name = inspection.fileName(record)
    let name = name
    let findings = inspection.findings.filter { $0.file == name }
    firstIndex = record.firstIndex
    fileBytes = segment.fileBytes
    isScanned = segment.scan != nil
    let blocksRecovery = findings.contains(where: \.verdict.preventsOpen)
    let locations = segment.batchLocations(includingAfterDamage: blocksRecovery)
    batchCount = locations?.count
    // If the damage prevents recovery, the corrupt entries are still part of the log, so include
    // them in the index range.
    let corruptions = blocksRecovery ? findings.filter { $0.verdict.severity >= .corrupt } : []
    let lastIndices =
      [locations?.last?.lastIndex ?? record.previousIndex] + corruptions.compactMap(\.lastIndex)
    // In a manifest synthesized from segment headers, each segment extends to the start of the
    // next. Report only the entries that the file actually contains.
    let lastStored =
      inspection.isReconstructed ? segment.footer?.lastIndex ?? lastIndices.max() : nil
    let end = record.end?.index ?? lastIndices.max()!
    lastIndex = min(end, lastStored ?? end)
    termRuns =
      record.end?.termRuns ?? segment.scan?.termRuns ?? segment.footer?.termRuns ?? []
    let scan = record.end == nil && blocksRecovery ? segment.scan : nil
    termsEnd = min(lastIndex, scan?.end.index ?? .max, scan?.truncationAfterBreak ?? .max)
    state = Self.state(segment, findings)
    extentMap = try ExtentMapBuilder(segment, locations, findings, in: inspection).extentMap
  }

  private static func state(_ segment: SegmentEvidence, _ findings: [Finding]) -> State {
    if segment.fileBytes == nil { return .missing }
    if segment.isUnopenable { return .unreadable }
    if findings.contains(where: { $0.verdict.severity >= .corrupt }) {
      return .corrupt
    }
    if segment.record.hasDiscardedTail { return .cut }
    if segment.record.seal != nil { return .sealed }
    return segment.record.end != nil ? .ended : .active
  }
}

extension SegmentEvidence {
  /// Returns the locations of the log's batches in this file, or `nil` if they were not loaded.
  ///
  /// - Parameter includingAfterDamage: Whether to include batches that follow a corrupt range. They
  ///   are part of the log unless recovery truncates at the corruption.
  func batchLocations(includingAfterDamage: Bool) -> [BatchLocation]? {
    if let retainedScan {
      return includingAfterDamage ? retainedScan.readableBatches : retainedScan.batches
    }
    return footer?.batches
  }

  /// The offset just past the last frame that is part of the log, if known.
  fileprivate var framesEnd: Int? { record.end?.offset ?? scan?.end.offset }
}

extension Inspection {
  /// Returns a summary of each segment, in log order.
  func summaries() throws -> [SegmentSummary] {
    try segments.map { try SegmentSummary($0, in: self) }
  }
}

/// Classifies the bytes of one segment file into an `ExtentMap`.
private struct ExtentMapBuilder {
  private(set) var extentMap = ExtentMap()

  /// The start of an extent, which continues until the next boundary.
  private struct Boundary {
    var offset: Int
    var kind: ExtentKind
  }

  private var boundaries: [Boundary] = []
  /// The cached result of `dataEnd(_:in:)`.
  private var dataEnd: Int?

  init(
    _ segment: SegmentEvidence, _ batches: [BatchLocation]?, _ findings: [Finding],
    in inspection: Inspection
  ) throws {
    let record = segment.record
    guard let fileBytes = segment.fileBytes else {
      extentMap.append(.missing, record.seal?.size ?? record.capacity)
      return
    }
    let isWrongFile = segment.header == .otherSegment || segment.header == .otherGroup
    if isWrongFile || segment.isUnopenable {
      extentMap.append(segment.isUnopenable ? .unreadable : .corrupt, fileBytes)
      return
    }
    addEntries(segment, batches, first: inspection.firstIndex)
    try addTail(segment, fileBytes, in: inspection)
    try addBreaks(segment, findings, in: inspection)
    addCorruptMetadata(segment)
    buildExtents(fileBytes)
  }

  private mutating func addEntries(
    _ segment: SegmentEvidence, _ batches: [BatchLocation]?, first: LogIndex
  ) {
    func kind(_ index: LogIndex) -> ExtentKind { index < first ? .trimmed : .live }
    if let batches, let firstBatch = batches.first {
      boundaries.append(Boundary(offset: 0, kind: kind(firstBatch.firstIndex)))
      for (i, batch) in batches.enumerated() {
        boundaries.append(Boundary(offset: batch.offset, kind: kind(batch.firstIndex)))
        guard batch.firstIndex < first, batch.lastIndex >= first else { continue }
        let end = i + 1 < batches.count ? batches[i + 1].offset : segment.framesEnd
        boundaries.append(
          Boundary(offset: Self.estimatedOffset(of: first, in: batch, endingAt: end), kind: .live))
      }
    } else if let end = segment.record.end {
      // Classify an empty segment by the index that its first entry would have.
      let isEmpty = end.index == segment.record.previousIndex
      let last = isEmpty ? segment.record.firstIndex : end.index
      boundaries.append(
        Boundary(offset: 0, kind: isEmpty && segment.record.hasDiscardedTail ? .cut : kind(last)))
    } else {
      boundaries.append(Boundary(offset: 0, kind: .live))
    }
  }

  /// Estimates the file offset of entry `index`, assuming that all entries in the batch have the
  /// same size.
  private static func estimatedOffset(
    of index: LogIndex, in batch: BatchLocation, endingAt end: Int?
  ) -> Int {
    guard let end, end > batch.offset else { return batch.offset }
    let fraction = Double(index - batch.firstIndex) / Double(batch.lastIndex - batch.firstIndex + 1)
    return batch.offset + Int(fraction * Double(end - batch.offset))
  }

  /// Classifies the space after the last frame of an unsealed segment.
  private mutating func addTail(
    _ segment: SegmentEvidence, _ fileBytes: Int, in inspection: Inspection
  ) throws {
    let record = segment.record
    guard record.seal == nil else { return }
    let end = segment.framesEnd ?? fileBytes
    if record.hasDiscardedTail {
      boundaries.append(Boundary(offset: end, kind: .cut))
      boundaries.append(
        Boundary(offset: max(try dataEnd(segment, in: inspection), end), kind: .free))
    } else {
      boundaries.append(Boundary(offset: end, kind: .free))
    }
  }

  /// Classifies each break in the frame sequence by the severity of its finding.
  private mutating func addBreaks(
    _ segment: SegmentEvidence, _ findings: [Finding], in inspection: Inspection
  ) throws {
    for frameBreak in segment.scan?.breaks ?? [] {
      // Bytes after the end recorded in the manifest are not part of the log.
      if let end = segment.record.end, frameBreak.offset >= end.offset { continue }
      let severity =
        findings.first { $0.offset == frameBreak.offset }?.verdict.severity ?? .clean
      boundaries.removeAll { $0.offset == frameBreak.offset }
      guard frameBreak.shape != .zeros || severity > .clean else {
        boundaries.append(Boundary(offset: frameBreak.offset, kind: .free))
        continue
      }
      let kind: ExtentKind =
        severity >= .corrupt ? .corrupt : severity == .recoverable ? .cut : .live
      boundaries.append(Boundary(offset: frameBreak.offset, kind: kind))
      if let next = frameBreak.resumesAt {
        boundaries.append(Boundary(offset: next, kind: kind == .corrupt ? .live : kind))
      } else {
        let end = max(try dataEnd(segment, in: inspection), frameBreak.offset + Layout.page)
        boundaries.append(Boundary(offset: end, kind: .free))
      }
    }
  }

  /// Marks the segment's header and footer as corrupt if they are invalid.
  private mutating func addCorruptMetadata(_ segment: SegmentEvidence) {
    if segment.header == .corrupt {
      let kindAfterHeader = boundaries.first?.kind ?? .live
      boundaries.insert(Boundary(offset: 0, kind: .corrupt), at: 0)
      boundaries.removeAll { $0.offset == 0 && $0.kind != .corrupt }
      boundaries.append(Boundary(offset: Layout.segmentHeader, kind: kindAfterHeader))
    }
    if let end = segment.record.end, segment.record.seal != nil, segment.footer == nil {
      boundaries.append(Boundary(offset: end.offset, kind: .corrupt))
    }
  }

  private mutating func buildExtents(_ fileBytes: Int) {
    // If several boundaries share an offset, the last one added takes precedence.
    let ordered = boundaries.enumerated()
      .sorted { ($0.element.offset, $0.offset) < ($1.element.offset, $1.offset) }
      .map(\.element)
    for (i, boundary) in ordered.enumerated() {
      let end = i + 1 < ordered.count ? min(ordered[i + 1].offset, fileBytes) : fileBytes
      extentMap.append(boundary.kind, end - min(boundary.offset, fileBytes))
    }
  }

  /// Returns the offset just past the last nonzero page of the segment file.
  private mutating func dataEnd(
    _ segment: SegmentEvidence, in inspection: Inspection
  ) throws -> Int {
    if let dataEnd { return dataEnd }
    let file = try inspection.directory.open(segment.record.fileName, .read)
    var end = try file.size()
    let chunkBytes = 1 << 20
    while end > 0 {
      let start = max(0, end - chunkBytes)
      let bytes = try file.readTolerantly(end - start, at: start).bytes
      if !bytes.span.isZero {
        end = start + bytes.nonZeroPagesEnd
        break
      }
      end = start
    }
    dataEnd = end
    return end
  }
}

extension Bytes {
  /// The offset just past the last nonzero page.
  fileprivate var nonZeroPagesEnd: Int {
    var end = count
    while end > 0 {
      let start = Swift.max(0, (end - 1) / Layout.page * Layout.page)
      if !self[start..<end].span.isZero { break }
      end = start
    }
    return end
  }
}
