package import LogBuffers
package import LogFormat

/// A client request that receives exactly one reply.
package enum Request: Hashable, Sendable {
  /// A command name followed by its arguments.
  case command([[UInt8]])
  /// The commands between `MULTI` and `EXEC`, whose replies form one array.
  case exec([[[UInt8]]])
}

extension Request {
  /// Whether any command of the request can add data. See `WriteCommand.canGrow`. This parses the
  /// commands, so avoid it on the hot path.
  package var canGrow: Bool {
    func canGrow(_ arguments: [[UInt8]]) -> Bool { (try? Command(arguments))?.canGrow ?? false }
    return switch self {
    case .command(let arguments): canGrow(arguments)
    case .exec(let commands): commands.contains(where: canGrow)
    }
  }

  /// Whether any command of the request, which must be valid, is a write.
  package var isWrite: Bool {
    // `RAFT SESSION` is the only command that is not a `KeyCommand`.
    func isWrite(_ arguments: [[UInt8]]) -> Bool { KeyCommand.named(arguments[0])?.isWrite ?? true }
    return switch self {
    case .command(let arguments): isWrite(arguments)
    case .exec(let commands): commands.contains(where: isWrite)
    }
  }

  /// The number of bytes that the request occupies in a log entry.
  fileprivate var encodedSize: Int {
    func size(of command: [[UInt8]]) -> Int { command.reduce(4) { $0 + 4 + $1.count } }
    return switch self {
    case .command(let arguments): 1 + size(of: arguments)
    case .exec(let commands): commands.reduce(5) { $0 + size(of: $1) }
    }
  }
}

/// The payload of a log entry, holding one or more pipelined requests from a single client.
///
///     offset  size  field
///          0     4  magic "\nKV:"
///          4     1  version: the lowest that supports all of the commands
///          5     8  timestamp
///         13     4  request count
///         17        requests
///
/// A request is either the byte 0 and one command, or the byte 1, a command count (u32) and the
/// commands of an `EXEC`. A command is an argument count (u32) followed by the length (u32) and
/// bytes of each argument. The magic starts with a newline so that a line of text appended to the
/// same log cannot be mistaken for a transaction.
///
/// Only validated commands may be encoded, because a node stops at an entry that it cannot parse
/// (see `CommittedTransaction`). When you add a command or an option, add a version and write it
/// only for transactions that use the new feature. Older nodes then keep working until a client
/// uses that feature.
package struct Transaction: Hashable, Sendable {
  /// The time on the node that received the requests, in milliseconds since the Unix epoch.
  package var time: UInt64
  package var requests: [Request]

  static let magic = Bytes("\nKV:")
  private static let requestCountOffset = 13
  private static let headerBytes = 17
  static let version: UInt8 = 1
  /// The version of transactions that contain `RAFT SESSION`.
  static let sessionsVersion: UInt8 = 2

  package init(time: UInt64, requests: [Request]) {
    self.time = time
    self.requests = requests
  }

  /// Decodes an entry payload, keeping the arguments as the client sent them. Returns `nil` if the
  /// payload is not a transaction.
  ///
  /// - Throws: `FormatError` if `CommittedTransaction` rejects the payload.
  package init?(decoding payload: Bytes) throws(FormatError) {
    guard let validated = try CommittedTransaction(decoding: payload.span) else { return nil }
    var reader = ByteReader(payload.span)
    try reader.skip(Self.requestCountOffset)
    var requests: [Request] = []
    for _ in 0..<(try reader.u32()) {
      let isExec = try reader.u8() == 1
      var commands: [[[UInt8]]] = []
      for _ in 0..<(isExec ? try reader.u32() : 1) {
        let arguments = try reader.arguments()
        commands.append(arguments.rest)
      }
      requests.append(isExec ? .exec(commands) : .command(commands[0]))
    }
    self.init(time: validated.time, requests: requests)
  }

  private var hasSessions: Bool {
    requests.contains {
      if case .command(let arguments) = $0 { SessionRequest.matches(arguments) } else { false }
    }
  }

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: Self.headerBytes + requests.reduce(0) { $0 + $1.encodedSize })
    writer.bytes(Self.magic.span)
    writer.u8(hasSessions ? Self.sessionsVersion : Self.version)
    writer.u64(time)
    writer.list(requests) { writer, request in
      switch request {
      case .command(let arguments):
        writer.u8(0)
        writer.command(arguments)
      case .exec(let commands):
        writer.u8(1)
        writer.list(commands) { writer, arguments in writer.command(arguments) }
      }
    }
    return writer.finish()
  }
}

extension ByteWriter {
  fileprivate mutating func command(_ arguments: [[UInt8]]) {
    list(arguments) { writer, argument in writer.byteString(argument) }
  }
}
