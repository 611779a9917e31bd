import LogFormat
import LogIO

/// Determines the index and term of each entry in a damaged segment whose end is not recorded.
///
/// A member can fetch an entry from its peers if it knows the entry's index and term. They usually
/// survive in the batch's entry table. If entire frames are missing, the terms can still be
/// inferred when the entries on both sides of the gap have the same term. One leader created all
/// entries of that term, so the entries in between have that term too, and the earlier entries are
/// a prefix of that leader's log (Log Matching, Raft section 5.3).
///
/// Invariant: `terms` describes the log as it was after some frame. Nothing is guessed.
struct SegmentReconstruction {
  /// The last known state of the log, starting at the segment's first index.
  private(set) var terms: TermTable
  /// The end of the frame after which the log had that state.
  private(set) var end: SegmentEnd
  /// The intact batches before `end` that are not proven durable and must be copied.
  private(set) var unsyncedBatches: [BatchLocation] = []
  /// The end of the durable frames, excluding the entries that later frames truncated.
  private(set) var durableEnd: SegmentEnd
  /// The highest ordinal that is proven durable.
  private(set) var durableOrdinal: UInt32
  /// The highest manifest edit number that a frame references.
  private(set) var manifestEdit: UInt64 = 0
  /// An upper bound on where the log ended before it was damaged. It is set only if the last write
  /// is recognizable and nothing but zeros follows it.
  private(set) var upperBound: LogPosition?
  private var statistics = SegmentStatistics.unknown

  /// The metadata of a frame, without its payloads.
  private struct FrameSummary {
    let frame: Frame
    let offset: Int
    let header: BatchHeader?
    /// The terms of the entries that are not skipped, if the entry table is valid.
    let runs: TermRuns?
    let isIntact: Bool
  }

  /// Reads a segment.
  ///
  /// - Parameters:
  ///   - file: The segment file.
  ///   - header: The header that the file should have.
  ///   - durableThrough: The ordinal that is known to be durable from outside the file.
  ///   - watermark: The record in the watermark file, which may describe another segment.
  ///   - termMax: The term in the hard state, which no entry exceeds.
  init(
    _ file: any StorageFile, header: SegmentHeader, durableThrough: UInt32,
    watermark: WatermarkRecord?, termMax: Term
  ) throws(StorageError) {
    terms = TermTable(firstIndex: header.firstIndex, previousTerm: header.previousTerm)
    end = SegmentEnd(after: header)
    durableEnd = end
    durableOrdinal = durableThrough
    var frames: [FrameSummary] = []
    var iterator = try SurvivingFrames(file, header: header)
    while let item = try iterator.next() {
      let frame = item.frame
      let runs = item.batch.flatMap {
        try? $0.termRuns(from: $0.header.firstIndex + LogIndex(frame.skip))
      }
      if let batch = item.header {
        statistics.add(batch)
        upperBound = LogPosition(term: runs?.last?.term ?? termMax, index: batch.lastIndex)
      } else if frame.kind != .marker || frames.last?.frame.ordinal != frame.ordinal - 1 {
        upperBound = nil
      }
      durableOrdinal = max(durableOrdinal, frame.durableOrdinal)
      manifestEdit = max(manifestEdit, frame.manifestEdit)
      frames.append(
        FrameSummary(
          frame: frame, offset: item.offset, header: item.header, runs: runs,
          isIntact: item.isIntact))
    }
    // Zeros that start in the middle of an old frame look like a torn write. Only the durable
    // ordinal shows that more frames followed.
    if durableOrdinal > frames.last?.frame.ordinal ?? 0 { upperBound = nil }
    if try !iterator.isFollowedByZeros() { upperBound = nil }
    replay(frames, watermark: watermark?.segment == header.uid ? watermark : nil)
  }

  private mutating func replay(_ frames: [FrameSummary], watermark: WatermarkRecord?) {
    // While there is a gap, `log` is an earlier state that unknown frames have since changed.
    var (log, hasGap, ordinal) = (terms, false, UInt32(0))
    for item in frames {
      let frame = item.frame
      if frame.ordinal != ordinal + 1 {
        guard frame.ordinal - 1 <= durableOrdinal else { return }
        hasGap = true
        if let watermark, watermark.ordinal == frame.ordinal - 1, log.moveEnd(to: watermark.last) {
          hasGap = false
          accept(log, before: item)
        }
      } else if !hasGap, frame.previousChecksum != end.checksum {
        return
      }
      ordinal = frame.ordinal
      // A damaged frame that may never have been synced must not be acknowledged, so the log ends.
      guard item.isIntact || ordinal <= durableOrdinal else { return }
      if !hasGap, let index = frame.truncateAfter {
        guard log.term(at: index) != nil else { return }
        log.truncate(after: index)
      }
      if let (runs, last) = Self.identities(in: item) {
        let previous = LogPosition(term: runs[0].term, index: runs[0].firstIndex - 1)
        if hasGap, log.moveEnd(to: previous) {
          hasGap = false
          accept(log, before: item)
        }
        if !hasGap {
          guard previous.index == log.lastIndex, previous.term >= log.lastTerm else { return }
          log.append(runs, through: last)
          hasGap = last != item.header?.lastIndex
        }
      } else if frame.kind == .batch {
        hasGap = true
      }
      if hasGap, let watermark, watermark.ordinal == ordinal {
        hasGap = !log.moveEnd(to: watermark.last)
      }
      if !hasGap { accept(log, after: item) } else if ordinal > durableOrdinal { return }
    }
  }

  /// Returns the known terms of a frame's entries, and the last index that they cover. Without the
  /// entry table, the batch header still identifies the first entry.
  private static func identities(in item: FrameSummary) -> (TermRuns, LogIndex)? {
    guard let header = item.header else { return nil }
    if let runs = item.runs { return (runs, header.lastIndex) }
    guard item.frame.skip == 0 else { return nil }
    return ([TermRun(firstIndex: header.firstIndex, term: header.firstTerm)], header.firstIndex)
  }

  private mutating func accept(_ log: TermTable, before item: FrameSummary) {
    accept(
      log, ordinal: item.frame.ordinal - 1, offset: item.offset,
      checksum: item.frame.previousChecksum)
  }

  private mutating func accept(_ log: TermTable, after item: FrameSummary) {
    let frame = item.frame
    accept(
      log, ordinal: frame.ordinal, offset: item.offset + frame.extent, checksum: frame.checksum)
    guard frame.ordinal > durableOrdinal else { return }
    if let index = frame.truncateAfter {
      unsyncedBatches.clamp(to: index)
      durableEnd = durableEnd.clamped(before: index + 1, previousTerm: log.previousTerm)
    }
    if let first = item.runs?.first?.firstIndex {
      unsyncedBatches.append(
        BatchLocation(
          offset: item.offset, ordinal: frame.ordinal, firstIndex: first, lastIndex: log.lastIndex))
    }
  }

  private mutating func accept(_ log: TermTable, ordinal: UInt32, offset: Int, checksum: UInt32) {
    terms = log
    end = SegmentEnd(
      ordinal: ordinal, offset: offset, index: log.lastIndex, term: log.lastTerm,
      checksum: checksum, termRuns: log.runs, statistics: statistics)
    if ordinal <= durableOrdinal { durableEnd = end }
  }
}

extension TermTable {
  /// Extends or truncates the table so that it ends at `position`, if no term changes in between.
  ///
  /// - Returns: `false`, leaving the table unchanged, if the terms up to `position` are unknown.
  fileprivate mutating func moveEnd(to position: LogPosition) -> Bool {
    guard term(at: min(position.index, lastIndex)) == position.term else { return false }
    if position.index > lastIndex { append(through: position.index, term: position.term) }
    truncate(after: position.index)
    return true
  }
}
