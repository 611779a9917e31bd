import LogBuffers
import RESPCodec
import Testing

@Suite struct RequestParserTests {
  /// Feeds `text` to a parser in chunks of `size` bytes and returns the parsed requests.
  private func requests(
    in text: String, chunkSize size: Int = .max, limits: RequestParser.Limits = .init()
  ) throws(ProtocolError) -> [[String]] {
    var parser = RequestParser(limits: limits)
    var remaining = Array(text.utf8)[...]
    var buffer: [UInt8] = []
    var parsed: [[String]] = []
    while !remaining.isEmpty {
      buffer += remaining.prefix(size)
      remaining = remaining.dropFirst(size)
      var consumed = 0
      let received = buffer
      let input = received.rawSpan
      while let request = try parser.next(in: input, consumed: &consumed) {
        parsed.append(request.map { String(decoding: $0, as: UTF8.self) })
      }
      buffer.removeFirst(consumed)
    }
    return parsed
  }

  private func parseError(_ text: String, limits: RequestParser.Limits = .init()) -> String? {
    do throws(ProtocolError) {
      _ = try requests(in: text, limits: limits)
      return nil
    } catch {
      return error.description
    }
  }

  @Test(arguments: ["\n", " \r\n", "*0\r\n"])
  func parsingPausesWhenItsStepsAreUsedUp(_ emptyRequest: String) throws {
    let text = String(repeating: emptyRequest, count: 1000) + "*1000\r\n"
    let bytes = Array((text + String(repeating: "$1\r\na\r\n", count: 1000)).utf8)
    var (parser, consumed, request) = (RequestParser(), 0, [[UInt8]]?.none)
    while request == nil {
      var steps = 10
      let start = consumed
      request = try parser.next(in: bytes.rawSpan, consumed: &consumed, steps: &steps)
      try #require((1...50).contains(consumed - start))
    }
    #expect(request == Array(repeating: Array("a".utf8), count: 1000))
  }

  @Test func longInlineCommandIsRejectedEvenIfItArrivesAtOnce() {
    #expect(parseError(String(repeating: "a ", count: 40_000) + "\n") == "too big inline request")
  }

  @Test(arguments: [Int.max, 1, 2, 3, 7])
  func parsingIsIndependentOfChunkSize(_ size: Int) throws {
    let text =
      "*2\r\n$3\r\nGET\r\n$1\r\na\r\n*1\r\n$4\r\nPING\r\nset a \"b c\"\r\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n"
      + "$4\r\n\r\n\r\n\r\n\n*0\r\n*-1\r\nping\n"
    let parsed = try requests(in: text, chunkSize: size)
    #expect(
      parsed == [
        ["GET", "a"], ["PING"], ["set", "a", "b c"], ["SET", "", "\r\n\r\n"], ["ping"],
      ])
  }

  @Test func incompleteRequestIsNotReturned() throws {
    #expect(try requests(in: "*2\r\n$3\r\nGET\r\n$1\r\na\r").isEmpty)
    #expect(try requests(in: "ping").isEmpty)
    #expect(try requests(in: "*1").isEmpty)
  }

  @Test(arguments: [
    (#"a  b"#, ["a", "b"]), (#""x\ny" 'a\'b\n'"#, ["x\ny", #"a'b\n"#]),
    (#""\x41\\\"" z"#, [#"A\""#, "z"]), (#"'' "" "#, ["", ""]), (#"a"b""#, ["ab"]),
    (#""\xg1""#, ["xg1"]),
  ])
  func inlineCommandIsSplitIntoArguments(_ line: String, _ arguments: [String]) throws {
    #expect(try requests(in: line + "\n") == [arguments])
  }

  @Test func malformedRequestsThrowProtocolErrors() {
    #expect(parseError("*a\r\n") == "invalid multibulk length")
    #expect(parseError("*01\r\n") == "invalid multibulk length")
    #expect(parseError("*2147483648\r\n") == "invalid multibulk length")
    #expect(parseError("*1\r\n:1\r\n") == "expected '$', got ':'")
    #expect(parseError("*1\r\n\r\n") == "expected '$', got ' '")
    #expect(parseError("*1\r\n$-1\r\n") == "invalid bulk length")
    #expect(parseError("*1\r\n$536870913\r\n") == "invalid bulk length")
    #expect(parseError("a \"b\n") == "unbalanced quotes in request")
    #expect(parseError("\"a\"b\n") == "unbalanced quotes in request")
    #expect(parseError("*" + String(repeating: "1", count: 70_000)) == "too big mbulk count string")
    #expect(
      parseError("*1\r\n$" + String(repeating: "1", count: 70_000)) == "too big bulk count string")
    #expect(parseError(String(repeating: "a", count: 70_000)) == "too big inline request")
  }

  @Test func configuredLimitsAreEnforced() throws {
    var limits = RequestParser.Limits()
    limits.argumentBytesMax = 4
    limits.requestBytesMax = 6
    limits.argumentsMax = 3
    #expect(parseError("*1\r\n$5\r\n", limits: limits) == "invalid bulk length")
    #expect(parseError("*4\r\n", limits: limits) == "invalid multibulk length")
    #expect(
      parseError("*3\r\n$4\r\naaaa\r\n$3\r\n", limits: limits) == "too big request")
    // The byte limit applies to each request separately.
    let twoRequests = "*1\r\n$4\r\naaaa\r\n*1\r\n$4\r\nbbbb\r\n"
    #expect(try requests(in: twoRequests, limits: limits) == [["aaaa"], ["bbbb"]])
  }

  @Test func onlyCanonicalDecimalIntegersParse() {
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
