package import LogBuffers
import LogFormat

/// The payload of a state machine's entry: an encoded command and its idempotency key, if any.
///
///     offset size
///          0    8  magic 0xFF "RLKEY\0" 0x01
///          8    1  n: size of the key
///          9    n  key
///        9+n       command
///
/// A command without a key is stored as it is, unless it starts with the magic number. It then gets
/// an envelope with an empty key.
package struct CommandEnvelope {
  private static var magic: UInt64 { 0x0100_5945_4B4C_52FF }
  package static let keyBytesMax = 255

  /// Empty if the command has no key.
  package var key = Bytes()
  package var command: Bytes

  package init(key: Bytes, command: Bytes) {
    self.key = key
    self.command = command
  }

  package init(decoding payload: consuming Bytes) {
    command = payload
    guard Self.hasMagic(command), case let end = 9 + Int(command[8]), end <= command.count else {
      return
    }
    (key, command) = (command[9..<end], command[end..<command.count])
  }

  static func hasMagic(_ bytes: borrowing Bytes) -> Bool {
    guard bytes.count > 8 else { return false }
    return unsafe bytes.span.unsafeLoadUnaligned(as: UInt64.self) == magic.littleEndian
  }

  package var encoded: Bytes {
    guard !key.isEmpty || Self.hasMagic(command) else { return command }
    var writer = ByteWriter(capacity: 9 + key.count + command.count)
    writer.u64(Self.magic)
    writer.u8(UInt8(key.count))
    writer.bytes(key.span)
    writer.bytes(command.span)
    return writer.finish()
  }
}
