import LogIO

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// A monotonic clock that keeps running while the host is suspended.
///
/// Lease reads depend on this. If the clock paused during a suspension, a leader could wake up,
/// consider its expired lease still valid, and serve stale reads.
enum BootClock {
  /// The time since the host booted.
  static var now: Duration {
    var time = timespec()
    #if canImport(Darwin)
      // On Darwin, CLOCK_MONOTONIC_RAW keeps counting while the system sleeps. CLOCK_MONOTONIC is
      // avoided because Darwin derives it from the wall clock.
      unsafe clock_gettime(CLOCK_MONOTONIC_RAW, &time)
    #else
      unsafe clock_gettime(CLOCK_BOOTTIME, &time)
    #endif
    return .seconds(time.tv_sec) + .nanoseconds(time.tv_nsec)
  }
}

/// The system's real-time clock, which can jump in either direction.
enum WallClock {
  /// Seconds since the Unix epoch.
  static var seconds: Int { Int(wallClockNow() / 1000) }

  /// Formats seconds since the Unix epoch as in RFC 3339, such as `2030-01-31T12:00:00Z`.
  static func format(seconds: Int) -> String {
    var time = time_t(seconds)
    var fields = unsafe tm()
    _ = unsafe gmtime_r(&time, &fields)
    var text = [CChar](repeating: 0, count: 64)
    let count = unsafe strftime(&text, 64, "%Y-%m-%dT%H:%M:%SZ", &fields)
    return String(decoding: text[..<count].map { UInt8($0) }, as: UTF8.self)
  }
}
