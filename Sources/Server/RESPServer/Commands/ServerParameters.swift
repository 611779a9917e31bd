import RESPCodec
import RESPKeyspace

/// Implements `CONFIG GET` for the parameters that Redis clients commonly check.
///
/// `CONFIG SET` is unsupported. A node is configured through its command line, environment or
/// configuration file.
struct ServerParameters {
  private let values: [(name: String, value: String)]

  init(_ options: ServerOptions) {
    values = [
      // Every write is durable on a majority before it is acknowledged.
      ("appendonly", "yes"), ("appendfsync", "always"), ("save", ""),
      ("databases", "1"), ("maxclients", "\(options.clientsMax)"), ("maxmemory", "0"),
      ("maxmemory-policy", "noeviction"), ("proto-max-bulk-len", "\(options.requestBytesMax)"),
      ("timeout", "0"),
    ]
  }

  func execute(_ arguments: inout Arguments) throws(CommandError) -> Reply {
    let subcommand = arguments.next()
    if subcommand.matchesKeyword("HELP") { return .help(.config, ["get"]) }
    guard subcommand.matchesKeyword("GET") else { throw .unknown(subcommand, of: .config) }
    guard !arguments.isAtEnd else { throw .arity("config|get") }
    let patterns = arguments.rest.map(\.lowercasedString)
    return .map(
      values.filter { entry in patterns.contains { entry.name.matches(glob: $0) } }
        .map { .init(.bulk($0.name), .bulk($0.value)) })
  }
}

extension String {
  /// Returns whether the string matches `glob`, in which `*` matches any sequence of bytes and `?`
  /// matches one byte.
  func matches(glob: String) -> Bool {
    let (text, pattern) = (Array(utf8), Array(glob.utf8))
    var (i, j) = (0, 0)
    // Where to resume after a mismatch. `pattern` is the index of the latest `*`, and `text` is the
    // index just past the bytes that this `*` currently matches.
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
