/// A latency histogram with a relative error of at most 1.6%.
///
/// Its size is fixed, so recording latencies does not inflate the measured peak memory.
struct LatencyHistogram: Sendable {
  private var counts = [UInt64](repeating: 0, count: Self.bucketCount)
  private(set) var total: UInt64 = 0

  /// Buckets below 128 ns are 1 ns wide. Above that, each power of two has 64 buckets.
  private static let bucketCount = 128 + 57 * 64

  mutating func add(_ nanoseconds: UInt64) {
    counts[Self.index(of: nanoseconds)] += 1
    total += 1
  }

  mutating func merge(_ other: LatencyHistogram) {
    for i in counts.indices { counts[i] += other.counts[i] }
    total += other.total
  }

  /// Returns the latency at a percentile (0 to 100) in nanoseconds, or 0 if the histogram is empty.
  func percentile(_ percent: Double) -> UInt64 {
    let rank = max(1, UInt64((Double(total) * percent / 100).rounded(.up)))
    var seen: UInt64 = 0
    for (i, count) in counts.enumerated() where count > 0 {
      seen += count
      if seen >= rank { return Self.lowerBound(ofBucket: i) }
    }
    return 0
  }

  private static func index(of value: UInt64) -> Int {
    let shift = max(0, 57 - value.leadingZeroBitCount)
    return shift * 64 + Int(value >> UInt64(shift))
  }

  private static func lowerBound(ofBucket index: Int) -> UInt64 {
    let shift = max(0, index / 64 - 1)
    return UInt64(index - shift * 64) << UInt64(shift)
  }
}
