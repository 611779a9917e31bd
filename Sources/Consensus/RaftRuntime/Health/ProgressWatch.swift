/// Measures for how long an activity has made no progress, from periodic observations.
struct ProgressWatch {
  private var last: (counter: UInt64, since: Duration)?
  /// The time for which the counter had been unchanged at the latest observation.
  private(set) var stalledFor = Duration.zero

  /// - Parameters:
  ///   - counter: A number that changes with each step of the activity, or `nil` while it is idle.
  ///   - now: The time of the observation.
  mutating func observe(_ counter: UInt64?, at now: Duration) {
    if counter != last?.counter { last = counter.map { ($0, now) } }
    stalledFor = now - (last?.since ?? now)
  }
}
