// KeyCommand: what the name of a command says. It is looked up for each request, on each node: no text is made of it.

import LogBuffers

/// A command on keys; `CommandSignature` has what clients ask about it.
package struct KeyCommand: Sendable {
  enum Kind {
    case query(ReadCommand.Name)
    case change(WriteCommand.Name)
  }

  let kind: Kind
  private let arity: Int

  private static let byLetters = Dictionary(
    uniqueKeysWithValues: CommandSignature.all.map { signature in
      let change = WriteCommand.Name(rawValue: signature.name).map(Kind.change)
      let kind = change ?? .query(ReadCommand.Name(rawValue: signature.name)!)
      return (
        letters(of: Array(signature.name.utf8).rawSpan)!,
        KeyCommand(kind: kind, arity: signature.arity)
      )
    })

  /// The letters of a name as a number, whatever their case; nil for more than fit into it: no command has so long a name.
  private static func letters(of name: RawSpan) -> UInt128? {
    guard name.byteCount <= 15 else { return nil }
    // In front of them, so that a zero there is a letter too many.
    var letters: UInt128 = 1
    for i in 0..<name.byteCount {
      let byte = name.byte(at: i)
      letters = letters << 8 | UInt128((0x41...0x5A).contains(byte) ? byte | 0x20 : byte)
    }
    return letters
  }

  /// - Returns: nil for a name that is no such command's.
  static func named(_ name: RawSpan) -> KeyCommand? { letters(of: name).flatMap { byLetters[$0] } }

  /// - Returns: nil for a name that is no such command's.
  package static func named(_ name: [UInt8]) -> KeyCommand? { named(name.rawSpan) }

  /// In small letters.
  package var name: String {
    switch kind {
    case .query(let name): name.rawValue
    case .change(let name): name.rawValue
    }
  }

  package var isWrite: Bool { if case .change = kind { true } else { false } }

  /// - Parameter count: of arguments, the name among them.
  package func allows(_ count: Int) -> Bool { CommandSignature.allows(count, arity: arity) }
}
