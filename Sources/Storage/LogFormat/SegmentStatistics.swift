/// Summarizes all batches in a segment file, including any that were truncated.
package struct SegmentStatistics: Hashable, Sendable {
  /// The last time in the last batch, or the epoch if there is none.
  package var lastTime = LogTime.epoch
  /// No entry in the segment is later than this time.
  package var latestTime = LogTime.epoch
  /// Whether the last times of the batches never decrease, which permits a binary search.
  package var isOrdered = true
  package var entryCount: UInt64 = 0
  /// The total uncompressed size of the payloads.
  package var payloadBytes: UInt64 = 0

  /// Creates the summary of an empty segment.
  package init() {}

  /// The summary of a segment whose batches have not all been read.
  package static var unknown: SegmentStatistics {
    var statistics = SegmentStatistics()
    (statistics.latestTime, statistics.isOrdered) = (.max, false)
    return statistics
  }

  package mutating func add(_ batch: BatchHeader) {
    add(entries: batch.count, bytes: batch.rawBytes, lastTime: batch.lastTime)
  }

  package mutating func add(entries: Int, bytes: Int, lastTime time: LogTime) {
    if time < lastTime { isOrdered = false }
    if latestTime < time { latestTime = time }
    lastTime = time
    entryCount += UInt64(entries)
    payloadBytes += UInt64(bytes)
  }
}

/// Compares the size of a segment with the size of its entries.
package struct SegmentDensity: Sendable {
  /// The size of the file without preallocated space, in bytes.
  package let fileBytes: Int
  /// The uncompressed payloads, plus 24 bytes for each entry. Repacking never changes this value,
  /// unless it is an estimate because entries were truncated.
  package let entryBytes: Int

  /// Measures a segment that starts at `firstIndex`. `seal` is `nil` if it is not sealed.
  package init(from firstIndex: LogIndex, to end: SegmentEnd, seal: SegmentSeal? = nil) {
    fileBytes = seal?.size ?? end.offset
    let (live, written) = (Double(end.index + 1 - firstIndex), Double(end.statistics.entryCount))
    let payloadBytes = Double(end.statistics.payloadBytes) * min(live / max(written, 1), 1)
    // Only a forged manifest reaches the limit, which keeps sums from overflowing.
    entryBytes = Int(min(payloadBytes + 24 * live, 0x1p40))
  }

  /// Whether the file takes more than 1.5 times the size of its entries.
  package var isSparse: Bool { 2 * fileBytes > 3 * entryBytes }
  /// The space that repacking would free, or 0 if the segment is not sparse.
  package var paddingBytes: Int { isSparse ? fileBytes - entryBytes : 0 }
}

extension SegmentRecord {
  /// The density of the segment, or `nil` if it is active.
  package var density: SegmentDensity? {
    end.map { SegmentDensity(from: firstIndex, to: $0, seal: seal) }
  }
}
