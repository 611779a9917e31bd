package import LogBuffers
package import LogFormat

/// An entry that ends all client sessions. It is part of the frozen format, but is no longer written.
///
///     offset  size  field
///          0     4  magic "\nKS:"
///          4     1  version: 1
///          5     8  the time of the restore in milliseconds since the Unix epoch
package struct SessionReset: Sendable {
  private static let magic = Bytes("\nKS:")
  private static let version: UInt8 = 1

  fileprivate let time: UInt64

  /// Decodes an entry payload. Returns `nil` if the payload is of another type.
  package init?(decoding payload: Bytes) throws(FormatError) {
    guard payload.starts(with: Self.magic) else { return nil }
    var reader = ByteReader(payload.span)
    try reader.skip(Self.magic.count)
    guard try reader.u8() == Self.version else {
      throw FormatError(.unsupported, "the session reset needs a newer raftlog version")
    }
    time = try reader.u64()
    guard time < 1 << 50 else { throw FormatError(.outOfRange, "invalid session reset time") }
  }
}

extension Keyspace {
  package mutating func apply(_ reset: SessionReset) {
    sessions.removeAll(skippingIDsThrough: reset.time * 1000)
  }

  /// Ends all sessions, because lost entries may have used or opened some.
  ///
  /// A random gap separates the new IDs from the lost ones, and from those of other recoveries of the
  /// same data. For at least 1,000 recoveries, IDs fit in the 53 bits of a JavaScript number.
  package mutating func endSessions(nonce: UInt64) {
    sessions.removeAll(skippingIDsThrough: sessions.lastSessionID &+ (1 << 36 + nonce >> 22))
  }
}
