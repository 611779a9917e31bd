package import LogFormat
package import LogIO

/// Finds where to start reading in order to reach the first entry at or after a time.
///
/// Every entry before the result is earlier. If the search meets damage, it stops there, so that the
/// read reports or repairs the damage as usual. The reader then skips the remaining earlier entries.
package struct TimeSeek: Sendable {
  /// A segment and the entries that it provides.
  package struct Segment: Sendable {
    let record: SegmentRecord
    let lastIndex: LogIndex
    let statistics: SegmentStatistics
    /// The batch locations, or `nil` if they must be loaded from the file.
    let batches: [BatchLocation]?

    package init(
      _ record: SegmentRecord, lastIndex: LogIndex, statistics: SegmentStatistics,
      batches: [BatchLocation]?
    ) {
      (self.record, self.lastIndex) = (record, lastIndex)
      (self.statistics, self.batches) = (statistics, batches)
    }
  }

  private let group: UID
  private let firstIndex: LogIndex
  private let segments: [Segment]

  package init(group: UID, firstIndex: LogIndex, segments: [Segment]) {
    (self.group, self.firstIndex, self.segments) = (group, firstIndex, segments)
  }

  /// Returns an upper bound on the times of the entries from `index` onward.
  package func latestTime(from index: LogIndex) -> LogTime {
    segments.filter { $0.lastIndex >= index }.map(\.statistics.latestTime).max()
      ?? LogTime(milliseconds: 0)
  }

  /// Returns an index from the start of the log through the index after its end.
  ///
  /// - Parameters:
  ///   - time: The time to find.
  ///   - index: The entries before this index count as earlier. If the search passes no entry, this
  ///     is the result even if it precedes the log, because the missing entries may be recent.
  ///   - directory: The directory of the segments.
  package func startIndex(
    for time: LogTime, from index: LogIndex? = nil, in directory: any StorageDirectory
  ) -> LogIndex {
    var start = max(firstIndex, index ?? 0)
    for segment in segments where segment.lastIndex >= start {
      if segment.statistics.latestTime < time {
        start = segment.lastIndex + 1
      } else if (try? skipBatches(of: segment, time, &start, directory)) != true {
        break
      }
    }
    return start > firstIndex ? start : index ?? start
  }

  /// Returns the batches that end in `range`, which lies in one segment, up to the first damage.
  ///
  /// Sizes are as in `SegmentDensity.entryBytes`, but omit the payloads of an incomplete batch.
  package func batchSizes(in range: Range<LogIndex>, in directory: any StorageDirectory) throws
    -> [(indices: Range<LogIndex>, bytes: Int)]
  {
    guard let segment = segments.first(where: { $0.lastIndex >= range.lowerBound }) else {
      return []
    }
    let header = segment.record.header(group: group)
    let file = try directory.open(segment.record.fileName, .read)
    let all =
      try segment.batches ?? SegmentIndex.load(segment.record, header: header, from: file).batches
    var reader = try FrameReader(file, header: header, windowBytes: Layout.page)
    var sizes: [(indices: Range<LogIndex>, bytes: Int)] = []
    // The limit leaves the lane to other reads.
    for location in all.lazy.filter({ range.contains($0.lastIndex) }).prefix(1024) {
      guard let batch = try? reader.batchHeader(at: location) else { break }
      let indices = max(location.firstIndex, range.lowerBound)..<location.lastIndex + 1
      sizes.append(
        (indices, 24 * indices.count + (indices.count == batch.count ? batch.rawBytes : 0)))
    }
    return sizes
  }

  /// Advances `start` past the entries before `time`. Reads batch headers and one batch.
  ///
  /// - Returns: Whether the search continues in the next segment.
  private func skipBatches(
    of segment: Segment, _ time: LogTime, _ start: inout LogIndex,
    _ directory: any StorageDirectory
  ) throws -> Bool {
    let header = segment.record.header(group: group)
    let file = try directory.open(segment.record.fileName, .read)
    let all =
      try segment.batches ?? SegmentIndex.load(segment.record, header: header, from: file).batches
    var reader = try FrameReader(file, header: header, windowBytes: Layout.page)
    var next = max(start, segment.record.firstIndex)
    var batches = all[all.partitioningIndex { [next] in $0.lastIndex >= next }...]
    // A truncation that ended the segment is not in its batch index.
    batches = batches[..<batches.partitioningIndex { $0.firstIndex > segment.lastIndex }]
    var reached: BatchLocation?
    while let first = batches.first {
      let isOrdered = segment.statistics.isOrdered
      let probe = isOrdered ? batches.startIndex + batches.count / 2 : batches.startIndex
      // The entries in a gap are unreadable. Only a later batch can show that they are earlier.
      guard isOrdered || first.firstIndex <= next else { return false }
      if try reader.batchHeader(at: batches[probe]).lastTime < time {
        next = min(batches[probe].lastIndex, segment.lastIndex) + 1
        (batches, start) = (batches[(probe + 1)...], next)
      } else {
        (reached, batches) = (batches[probe], batches[..<probe])
      }
    }
    // A repacked batch can span days.
    if let reached, reached.firstIndex <= next, next <= segment.lastIndex {
      let entries = try reader.entries(
        at: reached, in: next...min(reached.lastIndex, segment.lastIndex))
      if let last = entries.last(where: { $0.time < time }) {
        (start, next) = (last.index + 1, last.index + 1)
      }
    }
    return next > segment.lastIndex
  }
}
