package import LogFormat
package import LogIO

/// Finds where to start reading in order to reach the first entry at or after a time.
///
/// The result is a lower bound: every entry before it is earlier. The reader skips the remaining
/// earlier entries, which are normally in one batch. If the search meets damage, it stops there, so
/// that the read reports or repairs the damage as usual.
package struct TimeSeek: Sendable {
  /// A segment and the entries that it provides.
  package struct Segment: Sendable {
    let record: SegmentRecord
    let lastIndex: LogIndex
    let times: SegmentTimes
    /// The batch locations, or `nil` if they must be loaded from the file.
    let batches: [BatchLocation]?

    package init(
      _ record: SegmentRecord, lastIndex: LogIndex, times: SegmentTimes, batches: [BatchLocation]?
    ) {
      (self.record, self.lastIndex, self.times, self.batches) = (record, lastIndex, times, batches)
    }
  }

  private let group: UID
  private let firstIndex: LogIndex
  private let segments: [Segment]

  package init(group: UID, firstIndex: LogIndex, segments: [Segment]) {
    (self.group, self.firstIndex, self.segments) = (group, firstIndex, segments)
  }

  /// Returns an index from the start of the log through the index after its end.
  package func startIndex(for time: LogTime, in directory: any StorageDirectory) -> LogIndex {
    var next = firstIndex
    for segment in segments where segment.lastIndex >= next {
      if segment.times.latest >= time {
        try? skipBatches(before: time, of: segment, from: &next, in: directory)
        if next <= segment.lastIndex { break }
      }
      next = segment.lastIndex + 1
    }
    return next
  }

  /// Advances `next` past the batches that end before `time`. Reads only batch headers.
  private func skipBatches(
    before time: LogTime, of segment: Segment, from next: inout LogIndex,
    in directory: any StorageDirectory
  ) throws {
    let header = segment.record.header(group: group)
    let file = try directory.open(segment.record.fileName, .read)
    let all =
      try segment.batches ?? SegmentIndex.load(segment.record, header: header, from: file).batches
    var reader = try FrameReader(file, header: header, windowBytes: Layout.page)
    var batches = all[all.partitioningIndex { [next] in $0.lastIndex >= next }...]
    while let first = batches.first {
      let probe =
        segment.times.isOrdered ? batches.startIndex + batches.count / 2 : batches.startIndex
      // The entries in a gap are unreadable. Only a later batch can show that they are earlier.
      guard segment.times.isOrdered || first.firstIndex <= next else { return }
      if try reader.batchHeader(at: batches[probe]).lastTime < time {
        next = batches[probe].lastIndex + 1
        batches = batches[(probe + 1)...]
      } else {
        batches = batches[..<probe]
      }
    }
  }
}
