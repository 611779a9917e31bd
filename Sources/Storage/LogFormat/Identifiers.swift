package import LogBuffers

/// The index of a log entry. Entries are numbered from 1; index 0 precedes the first entry.
public typealias LogIndex = UInt64

/// A Raft term. Entries in a standalone log have term 0 unless the caller specifies a term.
public typealias Term = UInt64

/// A random 128-bit identifier for a cluster, standalone log, segment, snapshot or data directory.
public struct UID: Hashable, Sendable, Comparable {
  /// The most significant 64 bits.
  public var high: UInt64
  /// The least significant 64 bits.
  public var low: UInt64

  /// Creates an identifier from its two halves.
  public init(high: UInt64, low: UInt64) {
    self.high = high
    self.low = low
  }

  /// Creates a random identifier. Pass a seeded generator for reproducible results.
  public init(using generator: inout some RandomNumberGenerator) {
    self.init(high: generator.next(), low: generator.next())
  }

  /// Draws random identifiers until it finds one for which `isInUse` returns false.
  package init(using generator: inout some RandomNumberGenerator, excluding isInUse: (UID) -> Bool)
  {
    repeat { self.init(using: &generator) } while isInUse(self)
  }

  /// Compares two identifiers as unsigned 128-bit integers.
  public static func < (a: UID, b: UID) -> Bool { (a.high, a.low) < (b.high, b.low) }
}

extension UID: CustomStringConvertible {
  /// The identifier as 32 lowercase hexadecimal digits, grouped 8-4-4-4-12 like a UUID.
  public var description: String {
    let digits = Hex.string(high) + Hex.string(low)
    var result = ""
    for (i, digit) in digits.enumerated() {
      if i == 8 || i == 12 || i == 16 || i == 20 { result.append("-") }
      result.append(digit)
    }
    return result
  }

  /// Parses 32 hexadecimal digits, ignoring hyphens. Returns `nil` for any other input.
  public init?(_ text: String) {
    let digits = text.filter { $0 != "-" }
    // Check the digits explicitly because the integer parser also accepts a leading sign.
    guard digits.count == 32, digits.allSatisfy(\.isHexDigit),
      let high = UInt64(digits.prefix(16), radix: 16),
      let low = UInt64(digits.suffix(16), radix: 16)
    else { return nil }
    self.init(high: high, low: low)
  }
}

extension ByteWriter {
  package mutating func uid(_ uid: UID) {
    u64(uid.high)
    u64(uid.low)
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  package mutating func uid() throws(FormatError) -> UID { UID(high: try u64(), low: try u64()) }
}

/// Formats identifiers and checksums as zero-padded lowercase hexadecimal.
package enum Hex {
  package static func string(_ value: some FixedWidthInteger & UnsignedInteger) -> String {
    let digits = String(value, radix: 16)
    return String(repeating: "0", count: value.bitWidth / 4 - digits.count) + digits
  }
}
