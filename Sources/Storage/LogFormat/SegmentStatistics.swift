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
  /// The padding of the frames that take more than 1.5 times the size of their entries.
  package var paddingBytes = 0

  /// Creates the summary of an empty segment.
  package init() {}

  /// The summary of a segment whose batches have not all been read.
  package static var unknown: SegmentStatistics {
    var statistics = SegmentStatistics()
    (statistics.latestTime, statistics.isOrdered) = (.max, false)
    return statistics
  }

  package mutating func add(_ batch: BatchHeader) {
    let frame = Layout.roundUpToPage(Layout.frameHeader + batch.bodyBytes)
    add(entries: batch.count, bytes: batch.rawBytes, frameBytes: frame, lastTime: batch.lastTime)
  }

  package mutating func add(entries: Int, bytes: Int, frameBytes: Int, lastTime time: LogTime) {
    let entryBytes = bytes + 24 * entries
    if 2 * frameBytes > 3 * entryBytes { paddingBytes += frameBytes - entryBytes }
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
  /// `SegmentStatistics.paddingBytes`, which compressed entries would hide from `entryBytes`.
  package let sparseFrameBytes: Int
  /// Whether a repack has left those frames, because they lie between large ones.
  fileprivate var isRepacked = false

  /// Measures a segment that starts at `firstIndex`. `seal` is `nil` if it is not sealed.
  package init(from firstIndex: LogIndex, to end: SegmentEnd, seal: SegmentSeal? = nil) {
    fileBytes = seal?.size ?? end.offset
    sparseFrameBytes = min(end.statistics.paddingBytes, fileBytes)
    let (live, written) = (Double(end.index + 1 - firstIndex), Double(end.statistics.entryCount))
    let payloadBytes = Double(end.statistics.payloadBytes) * min(live / max(written, 1), 1)
    // Only a forged manifest reaches the limit, which keeps sums from overflowing.
    entryBytes = Int(min(payloadBytes + 24 * live, 0x1p40))
  }

  /// The most that the entries take after a repack.
  package var packedBytes: Int { min(entryBytes, fileBytes - (isRepacked ? 0 : sparseFrameBytes)) }
  /// Whether the file takes more than 1.5 times that.
  package var isSparse: Bool { 2 * fileBytes > 3 * packedBytes }
  /// The space that repacking would free, or 0 if the segment is not sparse.
  package var paddingBytes: Int { isSparse ? fileBytes - packedBytes : 0 }
}

extension SegmentRecord {
  /// The density of the segment, or `nil` if it is active.
  package var density: SegmentDensity? {
    var density = end.map { SegmentDensity(from: firstIndex, to: $0, seal: seal) }
    density?.isRepacked = purpose == .repacked
    return density
  }
}
