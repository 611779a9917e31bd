// What the tests of commands share: a keyspace that takes lines as people type them, and answers in one line.

import LogBuffers
import RESPCodec
import RESPKeyspace
import Testing

extension Transaction {
  /// As it comes out of the log.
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

struct Shell {
  var keyspace = Keyspace()
  var time: UInt64 = 1000

  /// The reply to `line` as RESP2 has it, with a blank for each end of a line.
  mutating func run(_ line: String) -> String {
    let words = Self.words(line)
    do throws(CommandError) {
      _ = try Command(words)
    } catch {
      // It never comes into the log.
      return Self.text(error.reply)
    }
    let replies = try? keyspace.apply(Transaction(time: time, requests: [.command(words)]))
    return replies.map { Self.text($0[0].reply) } ?? "not known"
  }

  static func words(_ line: String) -> [[UInt8]] {
    var parser = RequestParser()
    var taken = 0
    let input = Array((line + "\n").utf8)
    let bytes = input.rawSpan
    guard let words = try? parser.next(in: bytes, consumed: &taken) else {
      preconditionFailure("no command: \(line)")
    }
    return words
  }

  static func text(_ reply: Reply) -> String {
    var writer = ByteWriter(capacity: 64)
    reply.encode(to: &writer, .resp2)
    var text = writer.finish().text.replacing("\r\n", with: " ")
    while text.last == " " { text.removeLast() }
    return text
  }

  /// Runs `script`: commands, each with the reply on the next line behind an arrow.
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
