package import LogBuffers
package import LogFormat

/// A client request that receives exactly one reply.
package enum Request: Hashable, Sendable {
  /// A command name followed by its arguments.
  case command([[UInt8]])
  /// The commands between `MULTI` and `EXEC`, whose replies form one array.
  case exec([[[UInt8]]], ExecOptions = ExecOptions())
}

/// The conditions under which the commands of an `EXEC` run.
package struct ExecOptions: Hashable, Sendable {
  package var watches: [Watch] = []
  /// The request number that covers the entire transaction, if any.
  package var session: RequestNumber?

  package init() {}

  package var isEmpty: Bool { watches.isEmpty && session == nil }
  /// An upper bound on the encoded size.
  package var bytes: Int { watches.reduce(21) { $0 + 12 + $1.key.count } }
}

extension Request {
  /// Whether any command of the request, which must be valid, is a write.
  package var isWrite: Bool {
    // `RAFT SESSION` is the only command that is not a `KeyCommand`.
    func isWrite(_ arguments: [[UInt8]]) -> Bool {
      KeyCommand.named(arguments[0])?.isWrite(arguments) ?? true
    }
    return switch self {
    case .command(let arguments): isWrite(arguments)
    case .exec(let commands, let options):
      options.session != nil || commands.contains(where: isWrite)
    }
  }

  /// The number of arguments, including command names and watched keys.
  var argumentCount: Int {
    switch self {
    case .command(let arguments): arguments.count
    case .exec(let commands, let options): commands.reduce(options.watches.count) { $0 + $1.count }
    }
  }

  /// The number of bytes that the request occupies in a log entry.
  fileprivate var encodedSize: Int {
    func size(of command: [[UInt8]]) -> Int { command.reduce(4) { $0 + 4 + $1.count } }
    return switch self {
    case .command(let arguments): 1 + size(of: arguments)
    case .exec(let commands, let options): commands.reduce(5 + options.bytes) { $0 + size(of: $1) }
    }
  }
}

/// The payload of a log entry, holding one or more pipelined requests from a single client.
///
///     offset  size  field
///          0     4  magic "\nKV:"
///          4     1  version: 5
///          5     4  request count
///          9        requests
///
/// A request starts with its kind (u8):
///
/// - 0: One command, which is an argument count (u32) followed by the length (u32) and bytes of each
///   argument.
/// - 1: A command count (u32) and the commands of an `EXEC`.
/// - 2: Like 1, but first a list of watched keys with their versions (u64), and the byte 0, or the
///   byte 1 with a session ID and a request number (u64 each).
///
/// A transaction without requests only advances the clock. The fields of an `XADD` stay in the entry
/// as the body of the record.
///
/// Only validated commands may be encoded, because a node stops at an entry that it cannot parse
/// (see `CommittedTransaction`). A new command or option needs a new version of the state machine;
/// see `KeyspaceMachine.supportedVersion`.
package struct Transaction: Hashable, Sendable {
  package var requests: [Request]

  static let magic = Bytes("\nKV:")
  private static let requestCountOffset = 5
  private static let headerBytes = 9
  static let version: UInt8 = 5

  package init(requests: [Request]) { self.requests = requests }

  /// Decodes an entry payload, keeping the arguments as the client sent them. Returns `nil` if the
  /// payload is not a transaction.
  ///
  /// - Throws: `FormatError` if `CommittedTransaction` rejects the payload.
  package init?(decoding payload: Bytes) throws(FormatError) {
    guard try CommittedTransaction(decoding: payload.span) != nil else { return nil }
    var reader = ByteReader(payload.span)
    try reader.skip(Self.requestCountOffset)
    var requests: [Request] = []
    for _ in 0..<(try reader.u32()) {
      let exec = try reader.execHeader()
      var commands: [[[UInt8]]] = []
      for _ in 0..<(exec?.count ?? 1) {
        let arguments = try reader.arguments()
        commands.append(arguments.rest)
      }
      requests.append(exec.map { .exec(commands, $0.options) } ?? .command(commands[0]))
    }
    self.init(requests: requests)
  }

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: Self.headerBytes + requests.reduce(0) { $0 + $1.encodedSize })
    writer.bytes(Self.magic.span)
    writer.u8(Self.version)
    writer.list(requests) { writer, request in
      switch request {
      case .command(let arguments):
        writer.u8(0)
        writer.command(arguments)
      case .exec(let commands, let options):
        writer.u8(options.isEmpty ? 1 : 2)
        if !options.isEmpty { writer.execOptions(options) }
        writer.list(commands) { writer, arguments in writer.command(arguments) }
      }
    }
    return writer.finish()
  }
}

extension ByteReader {
  /// Reads the start of a request. Returns `nil` if the request is a single command.
  @_lifetime(self: copy self)
  mutating func execHeader() throws(FormatError) -> (count: Int, options: ExecOptions)? {
    let kind = try u8()
    guard kind > 0 else { return nil }
    guard kind <= 2 else {
      throw FormatError(.inconsistent, "unknown request kind \(kind)", at: offset - 1)
    }
    var options = ExecOptions()
    if kind == 2 {
      for _ in 0..<(try u32()) {
        options.watches.append(Watch(key: try byteString(), version: try u64()))
      }
      if try u8() != 0 { options.session = RequestNumber(session: try u64(), number: try u64()) }
    }
    return (Int(try u32()), options)
  }
}

extension ByteWriter {
  fileprivate mutating func execOptions(_ options: ExecOptions) {
    list(options.watches) { writer, watch in
      writer.byteString(watch.key)
      writer.u64(watch.version)
    }
    optional(options.session) { writer, request in
      writer.u64(request.session)
      writer.u64(request.number)
    }
  }

  fileprivate mutating func command(_ arguments: [[UInt8]]) {
    list(arguments) { writer, argument in writer.byteString(argument) }
  }
}
