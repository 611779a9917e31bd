// Transaction: requests of a client as an entry of the log: one command, an EXEC, or several that came together.
//
//   offset size
//        0    4  the end of a line, and "KV:": a line that somebody appended to the same log never begins so
//        4    1  version: 1; of what its commands need at least, see below
//        5    8  milliseconds since 1970 where it was taken
//       13    4  count of requests
//       17       each request: 0 a command, 1 an EXEC, which has its count of commands (u32) first;
//                each command: count of arguments (u32), and each of these: its bytes (u32), then they
//
// What must always hold: only commands that were read and found well go in: a program that does not know one stops there
// (`CommittedTransaction`). So whoever adds a command, or an option of one, adds a version, and writes it for what needs it:
// older programs go on until somebody uses the new one.

package import LogBuffers
import LogFormat

/// What a client gets one answer for.
package enum Request: Hashable, Sendable {
  /// The name of the command, and what follows it.
  case command([[UInt8]])
  /// Commands that are answered as a list.
  case exec([[[UInt8]]])
}

extension Request {
  /// Bytes that it takes in an entry.
  fileprivate var size: Int {
    func size(of command: [[UInt8]]) -> Int { command.reduce(4) { $0 + 4 + $1.count } }
    return switch self {
    case .command(let arguments): 1 + size(of: arguments)
    case .exec(let commands): commands.reduce(5) { $0 + size(of: $1) }
    }
  }
}

package struct Transaction: Hashable, Sendable {
  /// Milliseconds since 1970.
  package var time: UInt64
  package var requests: [Request]

  static let magic = Bytes("\nKV:")
  private static let frontBytes = 17
  static let version: UInt8 = 1
  /// With `RAFT SESSION`.
  static let versionOfSessions: UInt8 = 2

  package init(time: UInt64, requests: [Request]) {
    self.time = time
    self.requests = requests
  }

  private var hasSessions: Bool {
    requests.contains {
      if case .command(let arguments) = $0 { SessionRequest.isMeant(by: arguments) } else { false }
    }
  }

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: Self.frontBytes + requests.reduce(0) { $0 + $1.size })
    writer.bytes(Self.magic.span)
    writer.u8(hasSessions ? Self.versionOfSessions : Self.version)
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
    list(arguments) { writer, argument in writer.text(argument) }
  }
}
