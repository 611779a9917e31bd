package import ArgumentParser

/// An exit status of the command-line tools. Scripts depend on the values, so they must not change.
package struct ExitStatus: RawRepresentable, Hashable, Comparable, Sendable {
  package var rawValue: Int32

  package static let clean = ExitStatus(rawValue: 0)
  /// Opening the log will fix all findings without affecting acknowledged entries.
  package static let recoverable = ExitStatus(rawValue: 1)
  package static let corrupt = ExitStatus(rawValue: 2)
  package static let lost = ExitStatus(rawValue: 3)
  /// The format is unsupported, or the data belongs to another cluster.
  package static let refused = ExitStatus(rawValue: 4)
  package static let ioError = ExitStatus(rawValue: 5)
  /// Another process has the log open.
  package static let locked = ExitStatus(rawValue: 6)
  package static let diskFull = ExitStatus(rawValue: 7)
  /// The command line is invalid (`EX_USAGE`).
  package static let usage = ExitStatus(rawValue: 64)
  /// The input data is invalid (`EX_DATAERR`).
  package static let badInput = ExitStatus(rawValue: 65)
  /// The log or the index does not exist (`EX_NOINPUT`).
  package static let noLog = ExitStatus(rawValue: 66)

  package init(rawValue: Int32) { self.rawValue = rawValue }

  /// Orders statuses by raw value. From `clean` through `ioError`, this is the order of severity.
  package static func < (a: ExitStatus, b: ExitStatus) -> Bool { a.rawValue < b.rawValue }
}

extension ExitCode {
  package init(_ status: ExitStatus) { self.init(status.rawValue) }
}
