// Reply: what a command answers, whichever version of the protocol its client speaks.

/// One answer. Clients tell a missing value from an empty one, and an error by the word that it begins with.
package enum Reply: Hashable, Sendable {
  /// A short text without line ends, such as `OK`.
  case simple(String)
  /// The kind of error as a word in capitals, then what it is.
  case error(String)
  case integer(Int64)
  case bulk([UInt8])
  /// There is no such value.
  case null
  /// There is no such list.
  case nullArray
  case array([Reply])
  case set([Reply])
  /// Keys and values; in RESP2 one behind the other.
  case map([Pair])
  /// Keys and values; in RESP2 as a list of pairs.
  case pairs([Pair])
  /// A text for people.
  case text(String)

  package struct Pair: Hashable, Sendable {
    package var key: Reply
    package var value: Reply

    package init(_ key: Reply, _ value: Reply) {
      self.key = key
      self.value = value
    }
  }

  package static let ok = Reply.simple("OK")

  /// Roughly what it takes as bytes.
  package var size: Int {
    switch self {
    case .simple(let text), .error(let text), .text(let text): text.utf8.count + 16
    case .bulk(let bytes): bytes.count + 16
    case .integer, .null, .nullArray: 16
    case .array(let items), .set(let items): items.reduce(16) { $0 + $1.size }
    case .map(let pairs), .pairs(let pairs): pairs.reduce(16) { $0 + $1.key.size + $1.value.size }
    }
  }

  package static func bulk(_ text: String) -> Reply { .bulk(Array(text.utf8)) }
}
