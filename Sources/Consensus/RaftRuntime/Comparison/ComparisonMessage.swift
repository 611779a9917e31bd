package import LogBuffers
package import LogFormat

/// What a member has to say about a comparison.
package enum DigestAnswer: Hashable, Sendable {
  /// The member expects the entry or is hashing. The number changes while it makes progress.
  case pending(progress: UInt64)
  /// `basis` describes how the digest was computed. Unequal digests show a difference only if they
  /// have the same basis.
  case digest(UInt64, basis: String)
  case failure(String)

  /// The answer of a state machine that does not implement `digest()`.
  static let unsupported = failure("\(ReplicatedLogError.noDigest)")

  var isPending: Bool { if case .pending = self { true } else { false } }
}

/// The contents of `Message.runtime`: a type (u8), two integers (u64 each) and a remainder.
package enum ComparisonMessage: Hashable, Sendable {
  /// Announces the comparison `id`, or asks about it. `index` is 0 until its entry is committed.
  case request(id: UInt64, index: LogIndex)
  case answer(id: UInt64, DigestAnswer)
  /// Reports that some members differ or, if the list is empty, that all members agree.
  case verdict(index: LogIndex, differing: [NodeID])

  /// A longer text is cut, because it can come from any error of the application.
  private static let textBytesMax = 1024

  package init(decoding bytes: Bytes) throws(FormatError) {
    var reader = ByteReader(bytes.span)
    let (type, first, second) = (try reader.u8(), try reader.u64(), try reader.u64())
    let text = String(decoding: bytes[reader.offset...].prefix(Self.textBytesMax), as: UTF8.self)
    switch type {
    case 1: self = .request(id: first, index: second)
    case 2: self = .answer(id: first, .pending(progress: second))
    case 3: self = .answer(id: first, .digest(second, basis: text))
    case 4: self = .answer(id: first, .failure(text))
    case 5:
      var differing: [NodeID] = []
      for _ in 0..<second { differing.append(try reader.u64()) }
      self = .verdict(index: first, differing: differing)
    default: throw FormatError(.unsupported, "unknown comparison message \(type)")
    }
  }

  package var encoded: Bytes {
    let (type, integers, text): (UInt8, [UInt64], String) =
      switch self {
      case .request(let id, let index): (1, [id, index], "")
      case .answer(let id, .pending(let progress)): (2, [id, progress], "")
      case .answer(let id, .digest(let value, let basis)): (3, [id, value], basis)
      case .answer(let id, .failure(let reason)): (4, [id, 0], reason)
      case .verdict(let index, let differing):
        (5, [index, UInt64(differing.count)] + differing, "")
      }
    var writer = ByteWriter(capacity: 64)
    writer.u8(type)
    for integer in integers { writer.u64(integer) }
    for byte in text.utf8.prefix(Self.textBytesMax) { writer.u8(byte) }
    return writer.finish()
  }
}
