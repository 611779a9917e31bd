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
      ("databases", "1"), ("maxclients", "\(options.clientsMax)"),
      ("maxmemory", "\(options.maxmemory ?? 0)"),
      ("maxmemory-clients", "\(options.memoryBytesMax)"),
      ("maxmemory-policy", "noeviction"), ("proto-max-bulk-len", "\(options.requestBytesMax)"),
      ("timeout", "0"),
    ]
  }

  func execute(_ arguments: inout Arguments) throws(CommandError) -> Reply {
    let subcommand = arguments.next()
    if subcommand.matchesKeyword("HELP") { return .help(.config, ["get"]) }
    guard subcommand.matchesKeyword("GET") else { throw .unknown(subcommand, of: .config) }
    guard !arguments.isAtEnd else { throw .arity("config|get") }
    let patterns = arguments.rest.map {
      Array(String(decoding: $0, as: UTF8.self).lowercased().utf8)
    }
    return .map(
      values.filter { entry in patterns.contains { Array(entry.name.utf8).matches(glob: $0) } }
        .map { .init(.bulk($0.name), .bulk($0.value)) })
  }
}
