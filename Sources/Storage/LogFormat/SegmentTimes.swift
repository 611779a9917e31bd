/// Summarizes the times of all batches in a segment file, including any that were truncated.
package struct SegmentTimes: Hashable, Sendable {
  /// The last time in the last batch, or the epoch if there is none.
  package var last = LogTime.epoch
  /// No entry in the segment is later than this time.
  package var latest = LogTime.epoch
  /// Whether the last times of the batches never decrease, which permits a binary search.
  package var isOrdered = true

  /// Creates the summary of an empty segment.
  package init() {}

  /// The summary of a segment whose batches have not all been read.
  package static var unknown: SegmentTimes {
    var times = SegmentTimes()
    (times.latest, times.isOrdered) = (.max, false)
    return times
  }

  /// Adds a batch, given the time of its last entry.
  package mutating func add(_ time: LogTime) {
    if time < last { isOrdered = false }
    if latest < time { latest = time }
    last = time
  }
}
