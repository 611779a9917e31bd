// RequestParserTests: what clients send, whole and in pieces.

import LogBuffers
import RESPCodec
import Testing

@Suite struct RequestParserTests {
  /// Has a parser read `text`, which arrives in pieces of `size` bytes.
  private func requests(
    in text: String, piecesOf size: Int = .max, limits: RequestParser.Limits = .init()
  ) throws(ProtocolError) -> [[String]] {
    var parser = RequestParser(limits: limits)
    var rest = Array(text.utf8)[...]
    var buffer: [UInt8] = []
    var found: [[String]] = []
    while !rest.isEmpty {
      buffer += rest.prefix(size)
      rest = rest.dropFirst(size)
      var taken = 0
      let arrived = buffer
      let input = arrived.rawSpan
      while let request = try parser.next(in: input, consumed: &taken) {
        found.append(request.map { String(decoding: $0, as: UTF8.self) })
      }
      buffer.removeFirst(taken)
    }
    return found
  }

  private func fault(_ text: String, limits: RequestParser.Limits = .init()) -> String? {
    do throws(ProtocolError) {
      _ = try requests(in: text, limits: limits)
      return nil
    } catch {
      return error.description
    }
  }

  /// Whatever the network makes of it, the requests are the same.
  @Test(arguments: [Int.max, 1, 2, 3, 7])
  func requestsArriveInPieces(of size: Int) throws {
    let text =
      "*2\r\n$3\r\nGET\r\n$1\r\na\r\n*1\r\n$4\r\nPING\r\nset a \"b c\"\r\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n"
      + "$4\r\n\r\n\r\n\r\n\n*0\r\n*-1\r\nping\n"
    let found = try requests(in: text, piecesOf: size)
    #expect(
      found == [
        ["GET", "a"], ["PING"], ["set", "a", "b c"], ["SET", "", "\r\n\r\n"], ["ping"],
      ])
  }

  @Test func nothingIsReturnedBeforeItIsThere() throws {
    #expect(try requests(in: "*2\r\n$3\r\nGET\r\n$1\r\na\r").isEmpty)
    #expect(try requests(in: "ping").isEmpty)
    #expect(try requests(in: "*1").isEmpty)
  }

  @Test(arguments: [
    (#"a  b"#, ["a", "b"]), (#""x\ny" 'a\'b\n'"#, ["x\ny", #"a'b\n"#]),
    (#""\x41\\\"" z"#, [#"A\""#, "z"]), (#"'' "" "#, ["", ""]), (#"a"b""#, ["ab"]),
    (#""\xg1""#, ["xg1"]),
  ])
  func linesAreCutIntoWords(_ line: String, _ words: [String]) throws {
    #expect(try requests(in: line + "\n") == [words])
  }

  @Test func whatIsNoRequestIsAnError() {
    #expect(fault("*a\r\n") == "invalid multibulk length")
    #expect(fault("*01\r\n") == "invalid multibulk length")
    #expect(fault("*2147483648\r\n") == "invalid multibulk length")
    #expect(fault("*1\r\n:1\r\n") == "expected '$', got ':'")
    #expect(fault("*1\r\n\r\n") == "expected '$', got ' '")
    #expect(fault("*1\r\n$-1\r\n") == "invalid bulk length")
    #expect(fault("*1\r\n$536870913\r\n") == "invalid bulk length")
    #expect(fault("a \"b\n") == "unbalanced quotes in request")
    #expect(fault("\"a\"b\n") == "unbalanced quotes in request")
    #expect(fault("*" + String(repeating: "1", count: 70_000)) == "too big mbulk count string")
    #expect(
      fault("*1\r\n$" + String(repeating: "1", count: 70_000)) == "too big bulk count string")
    #expect(fault(String(repeating: "a", count: 70_000)) == "too big inline request")
  }

  @Test func limitsHold() throws {
    var limits = RequestParser.Limits()
    limits.argumentBytesMax = 4
    limits.requestBytesMax = 6
    limits.argumentsMax = 3
    #expect(fault("*1\r\n$5\r\n", limits: limits) == "invalid bulk length")
    #expect(fault("*4\r\n", limits: limits) == "invalid multibulk length")
    #expect(
      fault("*3\r\n$4\r\naaaa\r\n$3\r\n", limits: limits) == "too big request")
    // Each request has the limit for itself.
    let two = "*1\r\n$4\r\naaaa\r\n*1\r\n$4\r\nbbbb\r\n"
    #expect(try requests(in: two, limits: limits) == [["aaaa"], ["bbbb"]])
  }

  @Test func numbersHaveOneSpelling() {
    for (text, value) in [
      ("0", 0), ("-1", -1), ("9223372036854775807", .max), ("-9223372036854775808", .min),
    ] as [(String, Int64)] {
      #expect(Int64(decimal: Array(text.utf8)) == value)
    }
    for text in [
      "", "-", " 5", "+5", "05", "-0", "-05", "1.0", "5 ", "9223372036854775808",
      "-9223372036854775809", "99999999999999999999",
    ] {
      #expect(Int64(decimal: Array(text.utf8)) == nil, "\(text)")
    }
  }
}
