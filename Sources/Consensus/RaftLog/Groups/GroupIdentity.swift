/// Identifies a group of a `GroupHost`, even after its name has been used again.
public struct GroupIdentity: Hashable, Sendable, LosslessStringConvertible {
  /// The name: 1 to 128 ASCII letters, digits, `.`, `_` or `-`, starting with a letter or a digit.
  public let name: String
  /// A number that is higher for each group that the hosts create.
  public let generation: UInt64

  /// The group in which the hosts record all other groups.
  package static let directory = GroupIdentity(name: "", generation: 0)

  init(name: String, generation: UInt64) { (self.name, self.generation) = (name, generation) }

  /// Parses a `description`, or returns `nil`.
  public init?(_ text: String) {
    let parts = text.split(separator: "@")
    guard parts.count == 2, Self.isValid(parts[0]), let generation = UInt64(parts[1], radix: 16)
    else { return nil }
    self.init(name: String(parts[0]), generation: generation)
    guard description == text, self == GroupIdentity(name: name, serial: serial) else { return nil }
  }

  /// The generation ends with a checksum of the name, so that a renamed directory is not a group.
  init(name: String, serial: UInt64) {
    self.init(
      name: name, generation: serial << 12 | UInt64(CRC32C.checksum(Bytes(name).span) & 0xFFF))
  }

  /// A random tag of the cluster, followed by a counter of 32 bits.
  var serial: UInt64 { generation >> 12 }

  /// `NAME@GENERATION`, with a hexadecimal generation. It is the name of the group's data directory,
  /// and is unique on a file system that ignores case.
  public var description: String {
    generation == 0 ? "directory" : "\(name)@\(String(generation, radix: 16))"
  }

  static func isValid(_ name: some StringProtocol) -> Bool {
    (1...128).contains(name.utf8.count)
      && name.enumerated().allSatisfy {
        $1.isASCII && ($1.isLetter || $1.isNumber || $0 > 0 && "._-".contains($1))
      }
  }
}
