package import LogBuffers
package import LogFormat

/// The payload of a state machine's entry: an encoded command and its idempotency key, if any.
///
///     offset size
///          0    7  magic 0xFF "RLKEY\0"
///          7    1  type: 1, or 2 for a retry
///          8    1  n: size of the key
///          9    n  key
///        9+n    8  only in a retry: `retriesAfter`
///                  command
///
/// A command without a key is stored as it is, unless it starts with the magic number. It then gets
/// an envelope with an empty key.
package struct CommandEnvelope {
  private static var magic: UInt64 { 0x5945_4B4C_52FF }
  package static let keyBytesMax = 255

  /// Empty if the command has no key.
  package var key = Bytes()
  package var command: Bytes
  /// Set if the node repeats the command. Every earlier attempt follows the entry at this index.
  package var retriesAfter: LogIndex?

  package init(key: Bytes, command: Bytes) {
    self.key = key
    self.command = command
  }

  package init(decoding payload: consuming Bytes) {
    command = payload
    guard Self.hasMagic(command) else { return }
    let keyEnd = 9 + Int(command[8])
    let end = keyEnd + (command[7] == 2 ? 8 : 0)
    guard end <= command.count else { return }
    if end > keyEnd {
      retriesAfter = (keyEnd..<end).reversed().reduce(0) { $0 << 8 | UInt64(command[$1]) }
    }
    (key, command) = (command[9..<keyEnd], command[end..<command.count])
  }

  static func hasMagic(_ bytes: borrowing Bytes) -> Bool {
    guard bytes.count > 8 else { return false }
    let word = unsafe UInt64(littleEndian: bytes.span.unsafeLoadUnaligned(as: UInt64.self))
    return word == magic | 1 << 56 || word == magic | 2 << 56
  }

  package var encoded: Bytes {
    guard !key.isEmpty || Self.hasMagic(command) else { return command }
    var writer = ByteWriter(capacity: 17 + key.count + command.count)
    writer.u64(Self.magic | (retriesAfter == nil ? 1 : 2) << 56)
    writer.u8(UInt8(key.count))
    writer.bytes(key.span)
    if let retriesAfter { writer.u64(retriesAfter) }
    writer.bytes(command.span)
    return writer.finish()
  }
}
