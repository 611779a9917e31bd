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

  /// The maximum size of a string value, in bytes.
  package static let stringBytesMax = 512 << 20

  package init() {}

  package var count: Int { values.count }

  /// Removes all keys. Sessions are kept so that retried requests are still deduplicated.
  mutating func removeAll() { values = [:] }

  subscript(key: [UInt8]) -> StoredValue? {
    get { values[key] }
    set { values[key] = newValue }
  }

  /// Accesses the value of `key` for in-place modification.
  subscript(key: [UInt8], default value: @autoclosure () -> StoredValue) -> StoredValue {
    get { values[key] ?? value() }
    _modify { yield &values[key, default: value()] }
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

  /// Appends `suffix` in place. The value must be a string.
  mutating func append(_ suffix: [UInt8]) {
    guard case .string(var text) = self else { preconditionFailure("value is not a string") }
    // Make `text` uniquely referenced. Otherwise every append would copy the entire string.
    self = .string([])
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
