public import LogFormat

#if canImport(FoundationEssentials)
  public import FoundationEssentials
#else
  public import Foundation
#endif

extension LogTime {
  /// Creates the time that is nearest to a date. A date before 1970 becomes the epoch.
  public init(_ date: Date) {
    let value = (date.timeIntervalSince1970 * 1000).rounded()
    self =
      value > 0
      ? UInt64(exactly: value).map { Swift.min(.init(milliseconds: $0), .max) } ?? .max : .epoch
  }

  /// The time as a date.
  public var date: Date { Date(timeIntervalSince1970: Double(milliseconds) / 1000) }
}
