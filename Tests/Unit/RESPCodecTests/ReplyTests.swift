import LogBuffers
import RESPCodec
import Testing

@Suite struct ReplyTests {
  private func text(_ reply: Reply, _ version: ProtocolVersion) -> String {
    var writer = ByteWriter(capacity: 64)
    reply.encode(to: &writer, version)
    return writer.finish().text
  }

  private static let pair = Reply.Pair(.bulk("k"), .integer(1))

  @Test(
    arguments: [
      (.ok, "+OK\r\n", "+OK\r\n"), (.error("ERR a\r\nb"), "-ERR a  b\r\n", "-ERR a  b\r\n"),
      (.integer(-5), ":-5\r\n", ":-5\r\n"), (.bulk("ab"), "$2\r\nab\r\n", "$2\r\nab\r\n"),
      (.bulk(""), "$0\r\n\r\n", "$0\r\n\r\n"), (.null, "$-1\r\n", "_\r\n"),
      (.nullArray, "*-1\r\n", "_\r\n"), (.array([]), "*0\r\n", "*0\r\n"),
      (.array([.integer(1), .null]), "*2\r\n:1\r\n$-1\r\n", "*2\r\n:1\r\n_\r\n"),
      (.set([.integer(1)]), "*1\r\n:1\r\n", "~1\r\n:1\r\n"),
      (.map([pair]), "*2\r\n$1\r\nk\r\n:1\r\n", "%1\r\n$1\r\nk\r\n:1\r\n"),
      (.pairs([pair]), "*1\r\n*2\r\n$1\r\nk\r\n:1\r\n", "%1\r\n$1\r\nk\r\n:1\r\n"),
      (.text("hi"), "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n"),
    ] as [(Reply, String, String)])
  func replyEncodesInRESP2AndRESP3(_ reply: Reply, _ resp2: String, _ resp3: String) {
    #expect(text(reply, .resp2) == resp2)
    #expect(text(reply, .resp3) == resp3)
  }

  @Test(arguments: ["~-1\r\n", "%-1\r\n", "\r\n", "*1\r\n\r\n"])
  func malformedReplyIsRejected(_ text: String) {
    #expect(throws: ProtocolError.self) {
      let bytes = Bytes(text)
      var consumed = 0
      _ = try Reply(decoding: bytes.span, consumed: &consumed)
    }
  }
}
