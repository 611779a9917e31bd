import LogFormat
import RESPKeyspace

/// The keys that a client has named in `WATCH` since its last transaction.
struct WatchList {
  private(set) var confirmed: [Watch] = []
  /// The keys of the `WATCH` in flight.
  private var unconfirmed: [[UInt8]] = []
  private var hasEarlierFailure = false
  private(set) var memoryBytes = 0

  /// The list becomes part of the transaction's log entry.
  private static let bytesMax = 1 << 20

  /// Whether a `WATCH` has failed. The next `EXEC` must then abort, because a client that sends a
  /// pipeline has not seen the error.
  var hasFailure: Bool { hasEarlierFailure || !unconfirmed.isEmpty }

  mutating func add(_ keys: [[UInt8]]) throws(CommandError) {
    hasEarlierFailure = hasFailure
    let bytes = memoryBytes + keys.reduce(0) { $0 + $1.count + 64 }
    guard bytes <= Self.bytesMax else {
      throw CommandError(
        "ERR the watched keys take \(bytes) bytes (limit \(Self.bytesMax)); watch fewer keys")
    }
    (unconfirmed, memoryBytes) = (keys, bytes)
  }

  /// Records that a `WATCH` was rejected.
  mutating func fail() { hasEarlierFailure = true }

  mutating func confirm(at version: LogIndex) {
    confirmed += exchange(&unconfirmed, with: []).map { Watch(key: $0, version: version) }
  }
}
