package import LogBuffers
package import LogFormat

/// The replicated state of a plain log: its retained range and its retention policy.
///
/// Entries carry no time. While there is an age limit, the leader appends about
/// `timestampsPerAge` timestamps per retention period, and each one dates the entries before it.
///
/// Invariant: `startIndex` never decreases and is at most `lastIndex + 1`.
package struct RetentionState: Hashable, Sendable {
  private struct Timestamp: Hashable {
    let index: LogIndex
    let time: UInt64
  }

  private static let timestampsPerAge: UInt64 = 64
  private static let timestampsMax = 256
  private static let gapsMax = 1024

  /// The first index of the retained range, which may be that of an internal entry.
  package private(set) var startIndex: LogIndex = 1
  /// The index of the last application entry, even if it has been trimmed.
  package private(set) var lastIndex: LogIndex = 0
  /// No application entry after this index has been trimmed. It is less than `startIndex`.
  package private(set) var lastTrimmedIndex: LogIndex = 0
  private var policyIndex: LogIndex = 0
  /// The limits, as in `RetentionCommand.policy`.
  private var (bytes, age): (UInt64, UInt64) = (0, 0)
  /// The oldest runs of internal entries in the retained range. If a trim ends in a run that did
  /// not fit, `lastTrimmedIndex` is too high, which only fails a read that could have succeeded.
  private var gaps: [Range<LogIndex>] = []
  private var timestamps: [Timestamp] = []

  package init() {}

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

  package mutating func apply(_ command: RetentionCommand, at entryIndex: LogIndex) {
    switch command {
    case .trim(let index, let policy):
      guard policy == 0 || policy == policyIndex else { return }
      let start = min(index, lastIndex + 1)
      guard start > startIndex else { return }
      startIndex = start
      lastTrimmedIndex = (gaps.first { $0.contains(start - 1) }?.lowerBound ?? start) - 1
      gaps.removeAll { $0.upperBound <= start }
      timestamps.removeAll { [startIndex] in $0.index < startIndex }
    case .policy(let bytes, let age): (self.bytes, self.age, policyIndex) = (bytes, age, entryIndex)
    case .timestamp(let index, let time):
      // Dropping a timestamp can only delay a trim, because the next one covers its entries.
      if timestamps.count >= Self.timestampsMax {
        timestamps = stride(from: 1, to: timestamps.count, by: 2).map { timestamps[$0] }
      }
      timestamps.append(Timestamp(index: min(index, lastIndex), time: time))
    }
  }

  /// Returns the commands that the leader should append to enforce the policy.
  ///
  /// - Parameters:
  ///   - now: The leader's wall clock, in milliseconds.
  ///   - segments: The leader's sealed segments, in index order.
  package func dueCommands(
    at now: UInt64, segments: [(firstIndex: LogIndex, bytes: Int)]
  ) -> [RetentionCommand] {
    var commands: [RetentionCommand] = []
    var start = startIndex
    var keptBytes = 0
    for segment in segments.reversed() where keptBytes < bytes {
      keptBytes += segment.bytes
      if keptBytes >= bytes { start = min(segment.firstIndex, lastIndex + 1) }
    }
    if age > 0 {
      if let expired = timestamps.last(where: { now >= $0.time && now - $0.time >= age }) {
        start = max(start, expired.index + 1)
      }
      // The clock may have moved backward since the last timestamp.
      let elapsed = timestamps.last.map { max(now, $0.time) - min(now, $0.time) } ?? .max
      if lastIndex > timestamps.last?.index ?? startIndex - 1,
        elapsed >= age / Self.timestampsPerAge
      {
        commands.append(.timestamp(through: lastIndex, time: now))
      }
    }
    if start > startIndex { commands.append(.trim(before: start, policyIndex: policyIndex)) }
    return commands
  }

  /// The stored properties in the order of their declaration, as a sequence of u64. The gaps are
  /// preceded by their count.
  package var encoded: Bytes {
    var writer = ByteWriter(capacity: 56 + 16 * (gaps.count + timestamps.count))
    for value in [startIndex, lastIndex, lastTrimmedIndex, policyIndex, bytes, age] {
      writer.u64(value)
    }
    writer.u64(UInt64(gaps.count))
    for value in gaps.flatMap({ [$0.lowerBound, $0.upperBound] }) { writer.u64(value) }
    for value in timestamps.flatMap({ [$0.index, $0.time] }) { writer.u64(value) }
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
    while reader.remaining > 0 {
      timestamps.append(Timestamp(index: try reader.counter(), time: try reader.u64()))
    }
    guard (1...lastIndex + 1).contains(startIndex) else {
      throw FormatError(.inconsistent, "invalid retained range \(startIndex)-\(lastIndex)")
    }
  }
}
