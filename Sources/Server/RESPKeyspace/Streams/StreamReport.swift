import LogBuffers

/// The totals of all streams, and the largest streams and backlogs, for monitoring.
///
/// The size of a report is bounded, whatever the number of streams and the length of their names.
package struct StreamReport: Sendable {
  package struct Stream: Sendable {
    package let name: String
    package let recordCount: Int
    /// The size of the records, as the `MAXBYTES` limit counts it.
    package let bytes: Int
    package let groupCount: Int
  }

  package struct Group: Sendable {
    package let stream: String
    package let name: String
    package let consumerCount: Int
    package let pendingCount: Int
    /// The number of retained records that have not been delivered. Unlike the `lag` of `XINFO`, it
    /// is known after deletions.
    package let lag: Int
  }

  package private(set) var streamCount = 0
  package private(set) var recordCount = 0
  package private(set) var bytes = 0
  package private(set) var groupCount = 0
  /// The largest streams, in descending order.
  package private(set) var streams: [Stream] = []
  /// The groups with the most undelivered and pending records, in descending order.
  package private(set) var groups: [Group] = []

  private static let nameBytesMax = 100

  package init() {}

  /// Visits every stream and group. Call this on a copy of the keyspace, off the state machine lane
  /// and the event loop.
  package init(_ keyspace: Keyspace) {
    var (largest, backlogs) = (Ranking<Stream>(), Ranking<Group>())
    for (_, key) in keyspace.streamKeys.elements {
      guard case .stream(let stream)? = keyspace[key] else { continue }
      let records = stream.records
      streamCount += 1
      recordCount += records.count
      bytes += records.bodyBytes
      groupCount += stream.groups.count
      largest.add(score: records.bodyBytes) {
        Stream(
          name: Self.label(key), recordCount: records.count, bytes: records.bodyBytes,
          groupCount: stream.groups.count)
      }
      for (name, group) in stream.groups.elements {
        let lag = records.count(after: group.lastID)
        backlogs.add(score: lag + group.pending.count) {
          Group(
            stream: Self.label(key), name: Self.label(name.bytes),
            consumerCount: group.consumers.count, pendingCount: group.pending.count, lag: lag)
        }
      }
    }
    (streams, groups) = (largest.elements, backlogs.elements)
  }

  /// Returns a name in printable ASCII. A long name is shortened, and a checksum keeps it distinct.
  private static func label(_ name: [UInt8]) -> String {
    let text = name.prefix(nameBytesMax).map { byte in
      (0x20...0x7E).contains(byte) && byte != UInt8(ascii: "\\")
        ? String(Unicode.Scalar(byte)) : "\\x" + String(0x100 + Int(byte), radix: 16).dropFirst()
    }.joined()
    guard name.count > nameBytesMax else { return text }
    return text + "..." + String(CRC32C.checksum(name.rawSpan), radix: 16)
  }
}

/// The 100 elements with the highest scores. Among equal scores, the earlier element wins.
private struct Ranking<Element> {
  private var entries: [(score: Int, element: Element)] = []

  private static var countMax: Int { 100 }

  var elements: [Element] { entries.map(\.element) }

  mutating func add(score: Int, _ make: () -> Element) {
    let position = entries.lowerBound { $0.score >= score }
    guard position < Self.countMax else { return }
    if entries.count == Self.countMax { entries.removeLast() }
    entries.insert((score, make()), at: position)
  }
}
