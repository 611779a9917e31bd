/// The reply to a Redis command, independent of the protocol version.
package enum Reply: Hashable, Sendable {
  /// A short, single-line string, such as `OK`.
  case simple(String)
  /// An uppercase error code, which clients match on, followed by a message.
  case error(String)
  case integer(Int64)
  case bulk([UInt8])
  /// A missing value, as distinct from an empty string.
  case null
  /// A missing array, as distinct from an empty array.
  case nullArray
  case array([Reply])
  case set([Reply])
  /// A map that RESP2 encodes as a flat array of alternating keys and values.
  case map([Pair])
  /// A map that RESP2 encodes as an array of two-element arrays.
  case pairs([Pair])
  /// Human-readable text, encoded as a verbatim string in RESP3 and a bulk string in RESP2.
  case text(String)
  /// Consecutive pub/sub messages, each encoded as a push in RESP3 and an array in RESP2.
  case pushes([[Reply]])
  /// Stream records that are read from the log as they are sent.
  case deferred(DeferredReply)

  package struct Pair: Hashable, Sendable {
    package var key: Reply
    package var value: Reply

    package init(_ key: Reply, _ value: Reply) {
      self.key = key
      self.value = value
    }
  }

  package static let ok = Reply.simple("OK")

  /// The approximate encoded size in bytes. A deferred part counts with its size in memory.
  package var estimatedSize: Int {
    switch self {
    case .simple(let text), .error(let text), .text(let text): text.utf8.count + 16
    case .bulk(let bytes): bytes.count + 16
    case .integer, .null, .nullArray: 16
    case .array(let items), .set(let items): items.reduce(16) { $0 + $1.estimatedSize }
    case .deferred(let part): part.elements.estimatedSize
    case .pushes(let messages): messages.reduce(0) { $0 + Reply.array($1).estimatedSize }
    case .map(let pairs), .pairs(let pairs):
      pairs.reduce(16) { $0 + $1.key.estimatedSize + $1.value.estimatedSize }
    }
  }

  package static func bulk(_ text: String) -> Reply { .bulk(Array(text.utf8)) }
}
