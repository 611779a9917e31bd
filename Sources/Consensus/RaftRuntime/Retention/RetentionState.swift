package import LogBuffers
package import LogFormat

/// The replicated state of a plain log: its retained range and its retention policy.
///
/// Invariant: `startIndex` never decreases. Only a `release` moves it past `lastIndex + 1`.
package struct RetentionState: Hashable, Sendable {
  private static let gapsMax = 1024
  /// The size with which a segment counts a retention command.
  private static let commandBytes = 42

  /// The first index of the retained range, which may be that of an internal entry.
  package private(set) var startIndex: LogIndex = 1
  /// The index of the last application entry, even if it has been trimmed.
  package private(set) var lastIndex: LogIndex = 0
  /// No application entry after this index has been trimmed. It is less than `startIndex`.
  package private(set) var lastTrimmedIndex: LogIndex = 0
  private(set) var policyIndex: LogIndex = 0
  /// The limits, as in `RetentionCommand.policy`.
  private var (bytes, age): (UInt64, UInt64) = (0, 0)
  /// The oldest runs of internal entries in the retained range. If a trim ends in a run that did
  /// not fit, `lastTrimmedIndex` is too high, which only fails a read that could have succeeded.
  private var gaps: [Range<LogIndex>] = []
  /// The values of the last `RetentionCommand.age`.
  private(set) var (agedIndex, agedMilliseconds): (LogIndex, UInt64) = (0, 0)

  package init() {}

  package var isEmpty: Bool { startIndex > lastIndex }
  var hasLimit: Bool { bytes > 0 || age > 0 }

  package var policy: RetentionPolicy {
    RetentionPolicy(
      bytes: bytes > 0 ? Int(clamping: bytes) : nil, age: age > 0 ? .milliseconds(age) : nil)
  }

  /// Records application entries that follow all earlier ones.
  package mutating func append(_ indices: ClosedRange<LogIndex>) {
    if indices.lowerBound > lastIndex + 1, gaps.count < Self.gapsMax {
      gaps.append(lastIndex + 1..<indices.lowerBound)
    }
    lastIndex = indices.upperBound
  }

  /// Returns whether a command would remove no entries and leave the limits as they are.
  package func isUnchanged(by command: RetentionCommand) -> Bool {
    guard case .trim(let index, _) = command else {
      return command == .policy(bytes: bytes, age: age)
    }
    return min(index, lastIndex + 1) <= startIndex
  }

  package mutating func apply(_ command: RetentionCommand, at entryIndex: LogIndex) {
    switch command {
    case .trim(let index, let policy):
      guard policy == 0 || policy == policyIndex else { return }
      let start = min(index, lastIndex + 1)
      guard start > startIndex else { return }
      startIndex = start
      lastTrimmedIndex = (gaps.first { $0.contains(start - 1) }?.lowerBound ?? start) - 1
      gaps.removeAll { $0.upperBound <= start }
    case .policy(let bytes, let age): (self.bytes, self.age, policyIndex) = (bytes, age, entryIndex)
    case .release: if isEmpty { startIndex = entryIndex + 1 }
    case .age(let index, let age): (agedIndex, agedMilliseconds) = (min(index, lastIndex + 1), age)
    }
  }

  /// Returns the trim that the leader should append to enforce the policy, if one is due.
  ///
  /// - Parameters:
  ///   - firstRecent: An index before which all entries have exceeded the age limit.
  ///   - segments: The leader's segments in index order, with the sizes of their entries.
  func dueTrim(
    firstRecent: LogIndex, segments: [(indices: Range<LogIndex>, bytes: Int)]
  ) -> RetentionCommand? {
    var (start, keptBytes) = (firstRecent, 0)
    var internals = (gaps + [lastIndex + 1..<LogIndex.max])[...]
    for segment in segments.reversed() where keptBytes < bytes {
      // The log's own entries must not displace those of the application.
      var count = 0
      while let run = internals.last {
        count += run.clamped(to: segment.indices).count
        guard run.lowerBound >= segment.indices.lowerBound else { break }
        internals.removeLast()
      }
      keptBytes += max(0, segment.bytes - count * Self.commandBytes)
      if keptBytes >= bytes { start = max(start, segment.indices.lowerBound) }
    }
    start = min(start, lastIndex + 1)
    return start > startIndex ? .trim(before: start, policyIndex: policyIndex) : nil
  }

  /// The stored properties in the order of their declaration, as a sequence of u64. The gaps are
  /// preceded by their count, and the last two values are omitted if they were never set.
  package var encoded: Bytes {
    var writer = ByteWriter(capacity: 56 + 16 * gaps.count)
    for value in [startIndex, lastIndex, lastTrimmedIndex, policyIndex, bytes, age] {
      writer.u64(value)
    }
    writer.u64(UInt64(gaps.count))
    for value in gaps.flatMap({ [$0.lowerBound, $0.upperBound] }) { writer.u64(value) }
    for value in [agedIndex, agedMilliseconds] where agedIndex > 0 { writer.u64(value) }
    return writer.finish()
  }

  package init(decoding encoded: Bytes) throws(FormatError) {
    var reader = ByteReader(encoded.span)
    (startIndex, lastIndex) = (try reader.counter(), try reader.counter())
    lastTrimmedIndex = try reader.counter()
    (policyIndex, bytes, age) = (try reader.counter(), try reader.u64(), try reader.u64())
    for _ in 0..<(try reader.counter()) {
      let (first, end) = (try reader.counter(), try reader.counter())
      guard 0 < first, first < end else {
        throw FormatError(.inconsistent, "invalid range of internal entries \(first)-\(end)")
      }
      gaps.append(first..<end)
    }
    if reader.remaining > 0 {
      (agedIndex, agedMilliseconds) = (try reader.counter(), try reader.u64())
    }
    guard startIndex > 0, reader.remaining == 0 else {
      throw FormatError(.inconsistent, "invalid retained range \(startIndex)-\(lastIndex)")
    }
  }
}
