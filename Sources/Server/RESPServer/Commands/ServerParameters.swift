// CONFIG GET: what clients ask about the server before they rely on it. Nothing is set this way: a node has its
// settings from its command line, its environment or its file.

import RESPCodec
import RESPKeyspace

struct ServerParameters {
  private let values: [(name: String, value: String)]

  init(_ server: ServerOptions) {
    values = [
      // Every write is on a majority's disks before it is answered.
      ("appendonly", "yes"), ("appendfsync", "always"), ("save", ""),
      ("databases", "1"), ("maxclients", "\(server.clientsMax)"), ("maxmemory", "0"),
      ("maxmemory-policy", "noeviction"), ("proto-max-bulk-len", "\(server.requestBytesMax)"),
      ("timeout", "0"),
    ]
  }

  func answer(_ arguments: inout Arguments) throws(CommandError) -> Reply {
    let subcommand = arguments.next()
    if subcommand.isWord("HELP") { return .help(.config, ["get"]) }
    guard subcommand.isWord("GET") else { throw .unknown(subcommand, of: .config) }
    guard !arguments.isAtEnd else { throw .arity("config|get") }
    let patterns = arguments.rest.map(\.name)
    return .map(
      values.filter { entry in patterns.contains { entry.name.matches(glob: $0) } }
        .map { .init(.bulk($0.name), .bulk($0.value)) })
  }
}

extension String {
  /// `*` stands for anything, `?` for one character.
  func matches(glob: String) -> Bool {
    let (text, pattern) = (Array(utf8), Array(glob.utf8))
    var (i, j) = (0, 0)
    // Where the last star is, and how much it stands for so far.
    var star: (pattern: Int, text: Int)?
    while i < text.count {
      if j < pattern.count, pattern[j] == UInt8(ascii: "*") {
        star = (j, i)
        j += 1
      } else if j < pattern.count, pattern[j] == UInt8(ascii: "?") || pattern[j] == text[i] {
        (i, j) = (i + 1, j + 1)
      } else if let last = star {
        star = (last.pattern, last.text + 1)
        (i, j) = (last.text + 1, last.pattern + 1)
      } else {
        return false
      }
    }
    return pattern[j...].allSatisfy { $0 == UInt8(ascii: "*") }
  }
}
