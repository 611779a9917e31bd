public import LogBuffers

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Converts the values of an application to and from the payloads of log entries.
///
/// Use `json` for a `Codable` type, or wrap any other serialization library:
///
///     LogCodec<Event>(
///       encode: { try $0.serializedData() }, decode: { try Event(serializedBytes: Data($0)) })
///
/// A log outlives the program that wrote it, so a codec must keep decoding older payloads.
public struct LogCodec<Value>: Sendable {
  /// Returns the payload for a value.
  public let encode: @Sendable (Value) throws -> Bytes
  /// Returns the value that a payload represents.
  public let decode: @Sendable (Bytes) throws -> Value

  /// Creates a codec from two functions, which may be called on any thread.
  ///
  /// - Parameters:
  ///   - encode: Serializes a value to any sequence of bytes, such as `Data`.
  ///   - decode: Deserializes a payload. The value may keep the payload.
  public init<Payload: Sequence<UInt8> & SendableMetatype>(
    encode: @escaping @Sendable (Value) throws -> Payload,
    decode: @escaping @Sendable (Bytes) throws -> Value
  ) {
    self.init(encode: { Bytes(try encode($0)) }, decodeInPlace: { try decode($0.detached) })
  }

  /// Creates a codec whose decoder receives payloads that share the storage of their batch.
  package init(
    encode: @escaping @Sendable (Value) throws -> Bytes,
    decodeInPlace: @escaping @Sendable (Bytes) throws -> Value
  ) {
    self.encode = encode
    self.decode = decodeInPlace
  }
}

extension LogCodec<Bytes> {
  /// Stores bytes unchanged.
  public static var bytes: Self { Self(encode: { $0 }, decodeInPlace: { $0.detached }) }
}

extension LogCodec where Value: Codable & SendableMetatype {
  /// Stores values of a `Codable` type as JSON with sorted keys.
  public static func json(_ type: Value.Type) -> Self {
    Self(
      encode: { value in
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        return Bytes(try encoder.encode(value))
      }, decodeInPlace: { try JSONDecoder().decode(type, from: Data($0)) })
  }
}
