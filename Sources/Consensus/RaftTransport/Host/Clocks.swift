// BootClock and WallClock: time since the machine was started, and the time of day.
//
// What must always hold: the first goes on while the machine sleeps, and never back. A leader that slept, and did not know,
// would go on answering reads on promises that are long over.

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

enum BootClock {
  /// clock_gettime(2).
  static var now: Duration {
    var time = timespec()
    #if canImport(Darwin)
      // This clock includes sleep. Darwin derives plain CLOCK_MONOTONIC from the wall clock.
      unsafe clock_gettime(CLOCK_MONOTONIC_RAW, &time)
    #else
      unsafe clock_gettime(CLOCK_BOOTTIME, &time)
    #endif
    return .seconds(time.tv_sec) + .nanoseconds(time.tv_nsec)
  }
}

enum WallClock {
  /// Milliseconds since 1970; clock_gettime(2).
  static var milliseconds: UInt64 {
    var time = timespec()
    unsafe clock_gettime(CLOCK_REALTIME, &time)
    return UInt64(max(time.tv_sec, 0)) * 1000 + UInt64(time.tv_nsec) / 1_000_000
  }
}
