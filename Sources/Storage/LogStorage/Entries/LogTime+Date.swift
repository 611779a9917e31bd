public import LogFormat

#if canImport(FoundationEssentials)
  public import FoundationEssentials
#else
  public import Foundation
#endif

extension LogTime {
  /// Rounds a date down, like the time of an entry. A date before 1970 becomes the epoch.
  public init(_ date: Date) {
    // The microsecond makes up for the rounding error of a date that is a whole millisecond.
    let value = (date.timeIntervalSince1970 * 1000 + 0.001).rounded(.down)
    self =
      value > 0
      ? UInt64(exactly: value).map { Swift.min(.init(milliseconds: $0), .max) } ?? .max : .epoch
  }

  /// The time as a date.
  public var date: Date { Date(timeIntervalSince1970: Double(milliseconds) / 1000) }
}
