import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests the limits on the work of one request and one log entry.
@Suite struct BoundedWorkTests {
  private var shell = Shell()

  private mutating func apply(_ lines: [String]) throws {
    _ = try shell.apply(lines.map { .command(Shell.arguments($0)) })
  }

  private mutating func append(_ count: Int, to key: String) throws {
    let append = Request.command(Shell.arguments("XADD \(key) 1-* f v"))
    _ = try shell.apply(Array(repeating: append, count: count))
  }

  private func replies(to requests: [Request], stepsMax: Int) -> [String] {
    var replies: [String] = []
    shell.keyspace.execute(requests, stepsMax: stepsMax) {
      replies.append(Shell.text(shell.loadRecords(of: $0)))
    }
    return replies
  }

  /// Whatever the limit, a read is either abandoned or has its complete reply.
  @Test mutating func readThatRunsOutOfStepsHasNoReply() throws {
    try append(1500, to: "s")
    try apply(
      ["XGROUP CREATE s g 0", "XREADGROUP GROUP g c COUNT 100 STREAMS s >"]
        + (0..<100).flatMap {
          ["SET k\($0) v", "XGROUP CREATE s g\($0) 0", "XGROUP CREATECONSUMER s g c\($0)"]
        } + ["SET \(String(repeating: "a", count: 300))b \(String(repeating: "v", count: 50_000))"])
    let lines = [
      "KEYS *", "KEYS none", "SCAN 0 COUNT 99", "XPENDING s g", "XPENDING s g - + 99",
      "XPENDING s g IDLE 9999 - + 1", "XPENDING s g IDLE 9999 - + 1 c", "XINFO GROUPS s",
      "XINFO CONSUMERS s g", "XINFO STREAM s FULL", "XRANGE s - +", "XREVRANGE s + -",
      "XREAD STREAMS s s 0 0", "SCAN 0 COUNT 1 MATCH *\(String(repeating: "a", count: 100))b",
      "GET \(String(repeating: "a", count: 300))b", "EXISTS 1 2 3 4 5 6 7 8 9 10 11",
    ]
    let count = Shell.arguments("DBSIZE")
    for line in lines {
      let read = Shell.arguments(line)
      for request in [Request.command(read), .exec([read, count])] {
        let requests = [.command(count), request, .command(count)]
        let complete = replies(to: requests, stepsMax: .max)
        #expect(replies(to: requests, stepsMax: 10) == [complete[0]], "\(line)")
        for stepsMax in [11, 12, 50, 150, 500] {
          let isPrefix = complete.starts(with: replies(to: requests, stepsMax: stepsMax))
          #expect(isPrefix, "\(line) with \(stepsMax) steps")
        }
        #expect(replies(to: requests, stepsMax: 5000).count == 3, "\(line)")
      }
    }
  }

  /// Each `EXISTS` takes 1,024 steps, so the budget lasts for 32 of them and one read per write.
  @Test(arguments: [false, true])
  mutating func readsOfATransactionThatWritesAreLimited(inSession: Bool) throws {
    var options = ExecOptions()
    if inSession { options.session = RequestNumber(session: 1, number: 1) }
    try apply(["RAFT SESSION"])
    let exists = Shell.arguments("EXISTS" + String(repeating: " n", count: 1024))
    let commands =
      Array(repeating: exists, count: 32) + ["INCR n", "GET n", "GET n"].map(Shell.arguments)
    let reply = try shell.apply([.exec(commands, options)])[0]
    #expect(reply.hasPrefix("*35" + String(repeating: " :0", count: 32) + " :1 $1 1 "))
    #expect(reply.hasSuffix("32768 steps; read separately"))
  }

  /// The string leaves less of the session's budget than the idle stream takes.
  @Test mutating func readWithLittleBudgetDoesNotHideRecords() throws {
    try apply(["RAFT SESSION", "XADD idle 1-1 f v", "XADD full 1-1 f v"])
    let value = [UInt8](repeating: 120, count: (4 << 20) - 100)
    _ = try shell.apply([.command(Shell.arguments("SET big") + [value])])
    var options = ExecOptions()
    options.session = RequestNumber(session: 1, number: 1)
    let reply = try shell.exec(["GET big", "XREAD STREAMS idle full 1-1 0"], options)
    #expect(String(reply.suffix(100)).contains("full"))
  }

  @Test mutating func replyDoesNotPinTheEntriesOfTrimmedRecords() throws {
    for _ in 1...20 { try apply(["XADD s MAXLEN 5 1-* f v"]) }
    let reply = shell.keyspace.replies(to: [.command(Shell.arguments("XRANGE s - +"))])[0]
    var first: LogIndex?
    PendingReply.ready(reply).forEachRecordList { first = $0.indexMin }
    #expect(first == 16)
  }

  @Test mutating func retryReturnsDescendingRecordsInTheirOrder() throws {
    try append(300, to: "s")
    try apply(["RAFT SESSION"])
    var options = ExecOptions()
    options.session = RequestNumber(session: 1, number: 1)
    let expected = "*1 " + shell.run("XREVRANGE s + -")
    for _ in 1...2 { #expect(try shell.exec(["XREVRANGE s + -"], options) == expected) }
  }

  @Test mutating func pipelineCannotRepeatALargeRetryWithoutLimit() throws {
    try apply(["RAFT SESSION", "SET k \(String(repeating: "v", count: 300_000))"])
    var options = ExecOptions()
    options.session = RequestNumber(session: 1, number: 1)
    let request = Request.exec([Shell.arguments("GET k")], options)
    let replies = try shell.apply(Array(repeating: request, count: 7))
    #expect(replies.map { $0.hasPrefix("-REPLYDROPPED") }.firstIndex(of: true) == 4)
    #expect(try shell.apply([request])[0].hasPrefix("*1 $300000 "))
  }

  @Test mutating func approximateTrimRemovesAtMostTenThousandRecords() throws {
    try append(10_300, to: "s")
    let original = shell
    for (line, length) in [
      ("XTRIM s MAXLEN ~ 1", 300), ("XTRIM s MINID ~ 2", 300), ("XADD s MAXLEN ~ 1 2 f v", 301),
      ("XTRIM s MAXLEN ~ 1 LIMIT 10100", 200), ("XTRIM s MAXLEN ~ 1 LIMIT 0", 1),
      ("XTRIM s MAXLEN 1", 1),
    ] {
      shell = original
      try apply([line])
      #expect(shell.run("XLEN s") == ":\(length)", "\(line)")
    }
  }

  /// Each stream counts twice, as a key and as a chunk.
  @Test(arguments: ["PEXPIREAT KEY 2000", "XRETENTION SET KEY MAXAGE 1"])
  mutating func expiryCountsTheRecordsThatItRemoves(_ line: String) throws {
    try apply((0..<1100).flatMap { ["XADD \($0) 1000 f v", line.replacing("KEY", with: "\($0)")] })
    shell.time = 2000
    _ = try shell.apply([])
    #expect(shell.keyspace.planRelocation(bytesMax: .max)?.records.count == 1100 - 1024)
    _ = try shell.apply([])
    #expect(shell.keyspace.logUsage.firstIndex == nil && shell.keyspace.nextDeadline == nil)
  }

  @Test mutating func relocationEntryHasABoundedNumberOfRecords() throws {
    try append(5000, to: "s")
    let parts = shell.keyspace.planRelocation(bytesMax: .max)?.split(bytesMax: .max)
    #expect(parts?.map(\.records.count) == [4096, 904])
  }

  /// Chunks within one extent and across several are removed in different ways.
  @Test(arguments: [
    "XTRIM s MAXLEN 256", "XTRIM s MAXLEN 255", "XTRIM s MINID 1-255", "XTRIM s MINID 1-256",
    "XTRIM s MAXLEN ~ 0 LIMIT 255", "XRETENTION SET s MAXBYTES 2560",
    "XRETENTION SET s MAXBYTES 2570", "XDEL s 1-300 1-5 9 1-5 1-128 1-127 1-511",
  ])
  mutating func bulkRemovalEqualsRemovalOneByOne(_ line: String) throws {
    shell = Shell(keyspace: Keyspace(extentBytes: 1))
    for count in [200, 20, 20, 272] { try append(count, to: "s") }
    var single = shell
    _ = shell.run(line)
    let removed: [Int] =
      switch line {
      case _ where line.hasPrefix("XDEL"): [5, 127, 128, 300, 511]
      case "XTRIM s MAXLEN 255": Array(0..<257)
      case _ where line.hasSuffix("256") || line.hasSuffix("2560"): Array(0..<256)
      default: Array(0..<255)
      }
    for id in removed { #expect(single.run("XDEL s 1-\(id)") == ":1") }
    #expect(shell.run("XRANGE s - +") == single.run("XRANGE s - +"))
    #expect(Array(shell.keyspace.logUsage.extents) == Array(single.keyspace.logUsage.extents))
    _ = shell.run("DEL s")
    #expect(shell.keyspace.logUsage.liveBytes == 0 && shell.keyspace.logUsage.extents.isEmpty)
  }

  @Test(arguments: [
    ("SET k v", " KEEPTTL", ""), ("EXPIRE k 1", " XX", ""), ("SCAN 0", " COUNT 1", ""),
    ("XADD s", " NOMKSTREAM", " * f v"), ("XCLAIM s g c 0 1", " FORCE", ""),
    ("XRANGE s - +", " COUNT 1", ""), ("XRETENTION SETDEFAULT", " MAXLEN 1", ""),
  ])
  mutating func optionsCannotBeRepeatedWithoutLimit(head: String, option: String, tail: String) {
    for count in [1024, 1025] {
      let reply = shell.run(head + String(repeating: option, count: count) + tail)
      #expect(reply.hasPrefix("-ERR") == (count > 1024))
      #expect(reply.contains("more than 1024 options") == (count > 1024))
    }
  }

  @Test mutating func clientCannotReadMoreThanTenThousandStreams() throws {
    func read(_ count: Int) -> String {
      "XREAD STREAMS" + String(repeating: " 0", count: 2 * count)
    }
    #expect(shell.run(read(10_000)) == "*-1")
    #expect(shell.run(read(10_001)).contains("10001 streams (limit 10000)"))
    #expect(try shell.apply([.command(Shell.arguments(read(10_001)))]) == ["*-1"])
  }

  @Test mutating func namesWithALongCommonPrefixAreOrdered() throws {
    let names = (6...18).flatMap { count in
      ["", "a", "b", "ba"].map { String(repeating: "b", count: count) + $0 }
    }
    try apply(names.reversed().map { "XGROUP CREATE s \($0) 0 MKSTREAM" })
    let listed = shell.run("XINFO GROUPS s").split(separator: " ").filter { $0.hasPrefix("bbb") }
    #expect(listed.map(String.init) == Set(names).sorted())
  }
}
