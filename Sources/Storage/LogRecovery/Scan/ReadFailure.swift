public import LogIO

/// The parts of a file that could not be read because of an I/O error.
///
/// A read error may be transient. Recovery therefore distinguishes unreadable data from zeros,
/// corruption and missing files.
public struct ReadFailure: Hashable, Sendable {
  /// The unreadable byte ranges, sorted and disjoint. Empty if the file cannot be opened or is not
  /// a regular file.
  public private(set) var unreadable: [Range<Int>]
  /// The error from the first system call that failed.
  public let error: StorageError

  /// Creates a failure for the given byte ranges or, by default, for the entire file.
  public init(_ error: StorageError, unreadable: [Range<Int>] = []) {
    self.error = error
    self.unreadable = []
    add(unreadable)
  }

  /// Whether the file cannot be read at all.
  public var affectsEntireFile: Bool { unreadable.isEmpty }

  /// Adds byte ranges, merging any that overlap or touch.
  mutating func add(_ ranges: [Range<Int>]) {
    unreadable = Array(RangeSet(unreadable + ranges).ranges)
  }

  /// Returns a failure with the `unreadable` ranges clamped to `bounds`, or `nil` if none remain.
  /// Always returns `nil` if `affectsEntireFile` is true.
  func within(_ bounds: Range<Int>) -> ReadFailure? {
    let ranges = unreadable.map { $0.clamped(to: bounds) }.filter { !$0.isEmpty }
    return ranges.isEmpty ? nil : ReadFailure(error, unreadable: ranges)
  }

  /// Returns a failure with the `unreadable` ranges of `others` removed, or `nil` if none remain.
  /// Always returns `nil` if `affectsEntireFile` is true.
  func subtracting(_ others: [ReadFailure]) -> ReadFailure? {
    let remaining = RangeSet(unreadable).subtracting(RangeSet(others.flatMap(\.unreadable)))
    return remaining.isEmpty ? nil : ReadFailure(error, unreadable: Array(remaining.ranges))
  }

  /// Combines two failures of the same file, keeping the first error.
  static func merging(_ a: ReadFailure?, _ b: ReadFailure?) -> ReadFailure? {
    guard var joined = a, let b else { return a ?? b }
    joined.add(b.unreadable)
    return joined
  }
}

extension ReadFailure: CustomStringConvertible {
  /// The unreadable ranges and the error. If the entire file is unreadable, the description is the
  /// error and any known remedy.
  public var description: String {
    if affectsEntireFile { return "\(error)\(remedy)" }
    let ranges = unreadable.map { "\($0.lowerBound)-\($0.upperBound - 1)" }
    return "read error at bytes \(ranges.joined(separator: ", ")) (\(error.errno))"
  }

  private var remedy: String {
    if error.isSymbolicLink {
      "; the path is a symbolic link; replace the link with the file it points to"
    } else if error.isNotRegularFile {
      "; the path is not a regular file; restore the original file"
    } else if error.isPermissionDenied {
      "; grant the current user read access, or run as the user that owns the log"
    } else {
      ""
    }
  }
}

extension ReadFailure? {
  /// Adds the unreadable ranges of `read`, if any.
  mutating func record(_ read: TolerantRead) {
    guard let error = read.error else { return }
    self = ReadFailure.merging(self, ReadFailure(error, unreadable: read.unreadable))
  }
}
