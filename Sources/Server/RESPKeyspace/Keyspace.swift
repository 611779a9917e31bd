internal import HashTreeCollections
import RESPCodec
internal import RaftSessions

/// The replicated key-value state that Redis commands operate on.
///
/// Every node builds the same keyspace by applying the same log entries. The keyspace has value
/// semantics and stores its keys in a persistent hash tree, so a copy takes constant time.
/// Snapshots are written from a copy and do not block writes.
package struct Keyspace: Sendable {
  private var values: TreeDictionary<[UInt8], StoredValue> = [:]
  /// The client sessions, which deduplicate retried requests.
  var sessions = SessionTable<Reply>()

  /// An estimate of the memory that the keys and values occupy. It is the same on all replicas,
  /// but no write depends on it.
  package private(set) var usedBytes = 0
  /// The budget for building one reply, in bytes. Clients must split larger reads. The value may
  /// differ between nodes, because it affects only replies.
  package let replyBytesMax: Int
  /// Shared by all copies of the keyspace, and not replicated.
  package let lookups = LookupCounts()

  /// The memory of a key beyond its bytes: two array allocations and a share of the hash tree.
  private static let keyOverheadBytes = 208
  /// The maximum size of a string value, in bytes.
  package static let stringBytesMax = 512 << 20

  package init(replyBytesMax: Int = PendingReply.bytesMax) { self.replyBytesMax = replyBytesMax }

  package var count: Int { values.count }

  /// Removes all keys. Sessions are kept so that retried requests are still deduplicated.
  mutating func removeAll() {
    if count >= BackgroundRelease.countMin {
      BackgroundRelease.release(exchange(&values, with: [:]))
    }
    (values, usedBytes) = ([:], 0)
  }

  subscript(key: [UInt8]) -> StoredValue? {
    get { values[key] }
    set {
      let old: StoredValue?
      if let newValue {
        usedBytes += Self.keyOverheadBytes + key.count + newValue.memoryBytes
        old = values.updateValue(newValue, forKey: key)
      } else {
        old = values.removeValue(forKey: key)
      }
      if let old { usedBytes -= Self.keyOverheadBytes + key.count + old.memoryBytes }
    }
  }

  /// Modifies the value of `key` in place. A missing key starts with the value `initial`.
  mutating func modify<T>(
    _ key: [UInt8], default initial: StoredValue, _ body: (inout StoredValue) -> T
  ) -> T {
    func measure(_ value: inout StoredValue) -> (result: T, growth: Int) {
      let oldBytes = value.memoryBytes
      let result = body(&value)
      return (result, value.memoryBytes - oldBytes)
    }
    let oldCount = count
    let (result, growth) = measure(&values[key, default: initial])
    if count > oldCount { usedBytes += Self.keyOverheadBytes + key.count + initial.memoryBytes }
    usedBytes += growth
    return result
  }

  /// Removes all keys and sessions, and frees them before it returns.
  package mutating func reset() {
    (values, usedBytes) = ([:], 0)
    sessions = SessionTable()
  }

  /// Returns a keyspace with only the given keys, which shares their values with this one.
  func subset(_ keys: [[UInt8]]) -> Keyspace {
    var subset = self
    subset.reset()
    for key in keys { subset[key] = self[key] }
    return subset
  }

  /// All keys and their values, in unspecified order.
  ///
  /// A small keyspace is sorted so that simulations are reproducible. The order of the hash tree
  /// differs between processes, and affects the compressed size of a snapshot.
  var keysAndValues: AnySequence<(key: [UInt8], value: StoredValue)> {
    guard count <= 4096 else { return AnySequence(values) }
    return AnySequence(values.sorted { $0.key.lexicographicallyPrecedes($1.key) })
  }
}

/// The value stored under a key.
enum StoredValue: Hashable, Sendable {
  case string([UInt8])
  case stream(EntryStream)

  /// The name that the `TYPE` command reports.
  var typeName: String {
    switch self {
    case .string: "string"
    case .stream: "stream"
    }
  }

  var memoryBytes: Int {
    switch self {
    case .string(let text): text.count
    case .stream(let stream): stream.memoryBytes
    }
  }

  /// Appends `suffix` in place. The value must be a string.
  mutating func append(_ suffix: [UInt8]) {
    guard case .string(var text) = self else { preconditionFailure("value is not a string") }
    // Make `text` uniquely referenced. Otherwise every append would copy the entire string.
    self = .string([])
    // Grow by an eighth. The default, doubling, would leave much memory out of `usedBytes`.
    let length = text.count + suffix.count
    if text.capacity < length { text.reserveCapacity(length + length / 8) }
    text += suffix
    self = .string(text)
  }

  /// Appends a chunk from a snapshot to the stream, in place.
  ///
  /// - Returns: `false` if the value is not a stream or the chunk's IDs are out of order.
  mutating func appendChunk(_ chunk: EntryStream.SnapshotChunk) -> Bool {
    guard case .stream(var stream) = self else { return false }
    self = .string([])
    let isOrdered = stream.appendChunk(chunk)
    self = .stream(stream)
    return isOrdered
  }
}

extension Keyspace {
  /// Returns the string stored under `key`, or `nil` if the key does not exist.
  func string(_ key: [UInt8]) throws(CommandError) -> [UInt8]? {
    switch self[key] {
    case nil: return nil
    case .string(let value)?: return value
    case .stream?: throw .wrongType
    }
  }

  /// Returns the stream stored under `key`, or `nil` if the key does not exist.
  func stream(_ key: [UInt8]) throws(CommandError) -> EntryStream? {
    switch self[key] {
    case nil: return nil
    case .stream(let stream)?: return stream
    case .string?: throw .wrongType
    }
  }
}
