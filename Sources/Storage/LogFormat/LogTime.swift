/// The time of an entry, in whole milliseconds since the Unix epoch.
///
/// The log assigns the time when it appends the entry, and every replica stores the same value.
/// Times normally do not decrease along the log. They step back only after the clocks that they came
/// from have been set back by more than a second.
///
/// ```swift
/// let expiry = entry.time + .seconds(30)
/// print(expiry, expiry.date)  // 2030-01-31T12:00:30.000Z ...
/// ```
@frozen
public struct LogTime: Hashable, Comparable, Sendable {
  /// The milliseconds since 1970-01-01 00:00 UTC, without leap seconds.
  public var milliseconds: UInt64

  /// Creates a time from the milliseconds since the Unix epoch.
  @inlinable public init(milliseconds: UInt64) { self.milliseconds = milliseconds }

  /// The Unix epoch, which is the earliest time.
  @inlinable public static var epoch: LogTime { LogTime(milliseconds: 0) }
  /// The latest time that the format can store.
  package static var max: LogTime { LogTime(milliseconds: Layout.indexMax) }
  /// How many milliseconds the clocks must be behind a log's time before that time steps back.
  @inlinable package static var stepBackMin: UInt64 { 1000 }

  /// Adds the whole milliseconds of a duration. The result stops at the epoch and at 2^62.
  public static func + (time: Self, duration: Duration) -> Self {
    let sum = Int128(time.milliseconds) + duration.attoseconds / 1_000_000_000_000_000
    return Swift.min(LogTime(milliseconds: UInt64(clamping: sum)), .max)
  }

  /// Subtracts the whole milliseconds of a duration. The result stops at the epoch.
  public static func - (time: Self, duration: Duration) -> Self { time + (.zero - duration) }
  /// Advances a time by the whole milliseconds of a duration.
  public static func += (time: inout Self, duration: Duration) { time = time + duration }

  /// Returns the duration from `b` to `a`, which is negative if `a` is earlier.
  public static func - (a: Self, b: Self) -> Duration {
    .milliseconds(a.milliseconds) - .milliseconds(b.milliseconds)
  }

  /// Returns whether two times are the same.
  @inlinable public static func == (a: Self, b: Self) -> Bool { a.milliseconds == b.milliseconds }
  /// Returns whether the first time is earlier.
  @inlinable public static func < (a: Self, b: Self) -> Bool { a.milliseconds < b.milliseconds }
}

extension LogTime: Codable {
  /// Decodes a number of milliseconds.
  public init(from decoder: any Decoder) throws {
    milliseconds = try decoder.singleValueContainer().decode(UInt64.self)
  }

  /// Encodes the number of milliseconds.
  public func encode(to encoder: any Encoder) throws {
    var container = encoder.singleValueContainer()
    try container.encode(milliseconds)
  }
}

extension LogTime: CustomStringConvertible {
  /// The time in UTC as in RFC 3339, or as a number if its year has more than four digits.
  public var description: String {
    guard milliseconds < 253_402_300_800_000 else { return "\(milliseconds) ms after the epoch" }
    // Count from 1 March of the year 0, so that a leap day is the last day of its year. The
    // calendar repeats after 400 years, or 146,097 days.
    let (era, dayOfEra) = (milliseconds / 86_400_000 + 719_468)
      .quotientAndRemainder(dividingBy: 146_097)
    let year = (dayOfEra - dayOfEra / 1460 + dayOfEra / 36524 - dayOfEra / 146_096) / 365
    let dayOfYear = dayOfEra - (365 * year + year / 4 - year / 100)
    let month = (5 * dayOfYear + 2) / 153
    let day = dayOfYear - (153 * month + 2) / 5 + 1
    func padded(_ value: UInt64) -> String { value < 10 ? "0\(value)" : "\(value)" }
    let seconds = milliseconds / 1000
    return "\(era * 400 + year + month / 10)-\(padded((month + 2) % 12 + 1))-\(padded(day))T"
      + "\(padded(seconds / 3600 % 24)):\(padded(seconds / 60 % 60)):\(padded(seconds % 60))."
      + "\(String(1000 + milliseconds % 1000).dropFirst())Z"
  }
}
