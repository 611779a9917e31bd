// Keyspace: keys and their values: the state that entries of Redis commands build, the same on every node.
//
// What must always hold: it is a value. A copy costs nothing, and stays as it is while the original goes on:
// that is how a snapshot is taken without a pause.

internal import HashTreeCollections
import RESPCodec
internal import RaftSessions

package struct Keyspace: Sendable {
  private var values: TreeDictionary<[UInt8], Value> = [:]
  /// What clients have had done that send a request again where they do not know.
  var sessions = SessionTable<Reply>()

  /// Bytes of a string.
  package static let stringBytesMax = 512 << 20

  package init() {}

  package var count: Int { values.count }

  /// Nobody forgets what was done.
  mutating func removeAll() { values = [:] }

  subscript(key: [UInt8]) -> Value? {
    get { values[key] }
    set { values[key] = newValue }
  }

  /// To change what is there in place.
  subscript(key: [UInt8], default value: @autoclosure () -> Value) -> Value {
    get { values[key] ?? value() }
    _modify { yield &values[key, default: value()] }
  }

  /// All keys, in no order.
  var content: some Sequence<(key: [UInt8], value: Value)> { values }
}

enum Value: Hashable, Sendable {
  case string([UInt8])
  case stream(EntryStream)

  /// The name of its type.
  var kind: String {
    switch self {
    case .string: "string"
    case .stream: "stream"
    }
  }

  /// Puts bytes behind a string, in place.
  mutating func append(_ suffix: [UInt8]) {
    guard case .string(var text) = self else { preconditionFailure("this is no string") }
    // The only reference, or all of it would be copied each time.
    self = .string([])
    text += suffix
    self = .string(text)
  }

  /// Puts a piece behind a stream, in place.
  ///
  /// - Returns: false if it does not go on there.
  mutating func add(_ piece: EntryStream.Piece) -> Bool {
    guard case .stream(var stream) = self else { return false }
    self = .string([])
    let goesOn = stream.add(piece)
    self = .stream(stream)
    return goesOn
  }
}

extension Keyspace {
  /// The string under `key`; nil if there is nothing.
  func string(_ key: [UInt8]) throws(CommandError) -> [UInt8]? {
    switch self[key] {
    case nil: return nil
    case .string(let value)?: return value
    case .stream?: throw .wrongType
    }
  }

  /// The stream under `key`; nil if there is nothing.
  func stream(_ key: [UInt8]) throws(CommandError) -> EntryStream? {
    switch self[key] {
    case nil: return nil
    case .stream(let stream)?: return stream
    case .string?: throw .wrongType
    }
  }
}
