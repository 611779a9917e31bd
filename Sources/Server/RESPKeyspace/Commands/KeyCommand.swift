import LogBuffers

/// Identifies a keyspace command and its arity.
///
/// Every node looks up the name of each command that it processes, so the lookup uses an integer
/// key and avoids creating a `String`. `CommandSignature` has the full metadata for clients.
package struct KeyCommand: Sendable {
  enum Kind {
    case read(ReadCommand.Name)
    case write(WriteCommand.Name)
    case container(Container)
  }

  /// A command whose first argument selects a subcommand.
  enum Container: String {
    case xgroup, xinfo, xretention
  }

  let kind: Kind
  private let arity: Int

  private static let byPackedName = Dictionary(
    uniqueKeysWithValues: CommandSignature.all.map { signature in
      let write = WriteCommand.Name(rawValue: signature.name).map(Kind.write)
      let container = Container(rawValue: signature.name).map(Kind.container)
      let kind = write ?? container ?? .read(ReadCommand.Name(rawValue: signature.name)!)
      return (
        pack(Array(signature.name.utf8).rawSpan)!,
        KeyCommand(kind: kind, arity: signature.arity)
      )
    })

  /// Packs the lowercased `name` into an integer. Returns `nil` for a name of more than 15 bytes,
  /// which is longer than any command name.
  private static func pack(_ name: RawSpan) -> UInt128? {
    guard name.byteCount <= 15 else { return nil }
    // Start with a sentinel bit so that a name with leading NUL bytes packs to a different value.
    var packed: UInt128 = 1
    for i in 0..<name.byteCount {
      let byte = name.byte(at: i)
      packed = packed << 8 | UInt128((0x41...0x5A).contains(byte) ? byte | 0x20 : byte)
    }
    return packed
  }

  /// Looks up a command by name, ignoring case.
  static func named(_ name: RawSpan) -> KeyCommand? { pack(name).flatMap { byPackedName[$0] } }

  /// Looks up a command by name, ignoring case.
  package static func named(_ name: [UInt8]) -> KeyCommand? { named(name.rawSpan) }

  /// The lowercase command name.
  package var name: String {
    switch kind {
    case .read(let name): name.rawValue
    case .write(let name): name.rawValue
    case .container(let name): name.rawValue
    }
  }

  /// Returns whether `request`, which names this command, is a valid write.
  package func isWrite(_ request: [[UInt8]]) -> Bool {
    switch kind {
    case .read: false
    case .write: true
    case .container: if case .write? = try? Command(request) { true } else { false }
    }
  }

  /// Returns whether the command accepts `count` arguments, including the command name.
  package func allows(_ count: Int) -> Bool { CommandSignature.allows(count, arity: arity) }
}
