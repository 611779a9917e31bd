import RESPKeyspace
import RaftLogToolSupport

/// A request to the Redis server, which is either one command or a `MULTI` block.
struct DecodedRequest {
  private let isMulti: Bool
  private let commands: [DecodedCommand]
  private var options = ExecOptions()

  init(_ request: Request) throws {
    switch request {
    case .command(let arguments): (isMulti, commands) = (false, [try DecodedCommand(arguments)])
    case .exec(let block, let options):
      (isMulti, commands, self.options) = (true, try block.map(DecodedCommand.init), options)
    }
  }

  /// Returns whether the request names a key that matches `pattern`, or deletes all keys.
  func matches(_ pattern: [UInt8]) -> Bool {
    commands.contains {
      $0.command == .write(.clear) || $0.command.keys.contains { $0.matches(glob: pattern) }
    }
  }

  func lines(argumentBytesMax: Int) -> [String] {
    let lines = commands.map { command in
      let prefix = command.session.map { "session \($0.id), request \($0.requestNumber): " } ?? ""
      let words = command.arguments.map { TextFormat.argument($0, bytesMax: argumentBytesMax) }
      return prefix + words.joined(separator: " ")
    }
    guard isMulti else { return lines }
    let watches = options.watches.map {
      "WATCH \(TextFormat.argument($0.key, bytesMax: argumentBytesMax)) (since entry \($0.version))"
    }
    let session = options.session.map { "session \($0.session), request \($0.number): " } ?? ""
    return watches + [session + "MULTI"] + lines.map { "  \($0)" } + ["EXEC"]
  }

  func write(to json: inout JSONWriter) {
    json.field("isMulti", isMulti)
    json.objects("commands", commands) { json, decoded in
      json.strings("arguments", decoded.arguments.map { TextFormat.escaped($0) })
      json.strings("keys", decoded.command.keys.map { TextFormat.escaped($0) })
      json.field("session", decoded.session?.id ?? options.session?.session)
      json.field("requestNumber", decoded.session?.requestNumber ?? options.session?.number)
    }
  }
}

/// A command, separated from its `RAFT SESSION <session> <number>` prefix if it has one.
private struct DecodedCommand {
  var command: Command
  var arguments: [[UInt8]]
  var session: (id: UInt64, requestNumber: UInt64)?

  init(_ request: [[UInt8]]) throws {
    command = try Command(request)
    arguments = request
    if case .write(.session(.perform(let write, let request))) = command {
      command = .write(write)
      arguments.removeFirst(4)
      session = (request.session, request.number)
    }
  }
}
