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
  /// Whether `encodeEntry` decodes its result. JSON refuses its own output for `let id = UUID()`.
  package var verifiesEntries = false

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

  /// Encodes a value for an append, which must fail if the entry would stop every reader.
  package func encodeEntry(_ value: Value) throws -> Bytes {
    try verifiesEntries ? requireDecodable(encode(value)) : encode(value)
  }

  /// Returns `encoded` if it can be decoded. A snapshot that cannot must not replace any entries.
  package func requireDecodable(_ encoded: Bytes) throws -> Bytes {
    _ = try decode(encoded)
    return encoded
  }
}

extension LogCodec<Bytes> {
  /// Stores bytes unchanged.
  public static var bytes: Self { Self(encode: { $0 }, decodeInPlace: { $0.detached }) }
}

extension LogCodec where Value: Codable & SendableMetatype {
  /// Throws an `EncodingError` if `value` encodes an instance of a class, which its copies share.
  package static func requireValueSemantics(of value: Value) throws {
    try LossCheck.run(on: value, refusingClasses: true)
  }

  /// Stores values of a `Codable` type as JSON with sorted keys.
  ///
  /// Encoding throws an `EncodingError` for a value that JSON cannot reproduce, such as a NaN, or
  /// one with more than 512 levels of nested values and optionals.
  ///
  /// Decoding throws a `DecodingError` that names the field if a required field is missing, or if
  /// the JSON has a field, at any depth, that the type does not read. An older program
  /// therefore stops instead of building its state from part of a value. A log refuses to append a
  /// value that it could not decode.
  ///
  /// - Parameters:
  ///   - type: The type of the values.
  ///   - ignoringUnknownFields: Pass `true` for a consumer that needs only some of the fields.
  ///     Never do so for the commands of a state machine, whose replicas could then differ.
  public static func json(_ type: Value.Type, ignoringUnknownFields: Bool = false) -> Self {
    let coder = JSONCoder<Value>()
    var codec = Self(
      encode: { Bytes(try coder.encode($0)) },
      decodeInPlace: {
        try coder.decode($0.array, ignoringUnknownFields: ignoringUnknownFields)
      })
    codec.verifiesEntries = true
    return codec
  }
}
