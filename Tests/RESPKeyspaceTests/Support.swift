import LogBuffers
import RESPCodec
import RESPKeyspace
import Testing

extension Transaction {
  /// Encodes and decodes the transaction, as if it had passed through the log.
  func committed() throws -> CommittedTransaction {
    try #require(try CommittedTransaction(decoding: encoded.span))
  }
}

extension Keyspace {
  func replies(to requests: [Request], bytesMax: Int = .max) -> [Reply] {
    var replies: [Reply] = []
    execute(requests, bytesMax: bytesMax) { replies.append($0) }
    return replies
  }

  mutating func apply(
    _ transaction: Transaction, isAwaited: Bool = true
  ) throws -> [PendingReply] {
    apply(try transaction.committed(), isAwaited: isAwaited)
  }
}

/// Runs inline commands against a keyspace and formats each reply as one line.
struct Shell {
  var keyspace = Keyspace()
  var time: UInt64 = 1000

  /// Runs `line` and returns its RESP2 reply, with each CRLF replaced by a space and trailing
  /// spaces removed.
  mutating func run(_ line: String) -> String {
    let arguments = Self.arguments(line)
    do throws(CommandError) {
      _ = try Command(arguments)
    } catch {
      // The server rejects an invalid command before it reaches the log.
      return Self.text(error.reply)
    }
    let replies = try? keyspace.apply(Transaction(time: time, requests: [.command(arguments)]))
    return replies.map { Self.text($0[0].reply) } ?? "failed to apply"
  }

  static func arguments(_ line: String) -> [[UInt8]] {
    var parser = RequestParser()
    var consumed = 0
    let input = Array((line + "\n").utf8)
    let bytes = input.rawSpan
    guard let arguments = try? parser.next(in: bytes, consumed: &consumed) else {
      preconditionFailure("cannot parse command: \(line)")
    }
    return arguments
  }

  static func text(_ reply: Reply) -> String {
    var writer = ByteWriter(capacity: 64)
    reply.encode(to: &writer, .resp2)
    var text = writer.finish().text.replacing("\r\n", with: " ")
    while text.last == " " { text.removeLast() }
    return text
  }

  /// Runs a script in which each command is followed by a line of the form `-> expected reply`.
  mutating func expect(_ script: String, sourceLocation: SourceLocation = #_sourceLocation) {
    var command = ""
    for line in script.split(separator: "\n") {
      guard line.hasPrefix("-> ") else {
        command = String(line)
        continue
      }
      let reply = run(command)
      #expect(reply == line.dropFirst(3), "\(command)", sourceLocation: sourceLocation)
    }
  }
}
