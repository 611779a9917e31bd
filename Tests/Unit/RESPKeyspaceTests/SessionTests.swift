import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests request deduplication with `RAFT SESSION`.
@Suite struct SessionTests {
  @Test func retriedRequestIsExecutedOnce() {
    var shell = Shell()
    shell.expect(
      """
      RAFT SESSION
      -> :1
      raft session 1 1 INCR n
      -> :1
      RAFT SESSION 1 1 INCR n
      -> :1
      RAFT SESSION 1 2 GETSET n other
      -> $1 1
      RAFT SESSION 1 2 GETSET n other
      -> $1 1
      GET n
      -> $5 other
      RAFT SESSION 1 1 INCR n
      -> -ERR request superseded by request 2; it may have been executed, but its reply is no longer available
      RAFT SESSION 1 5 INCR n
      -> -ERR value is not an integer or out of range
      SET n 1
      -> +OK
      RAFT SESSION 1 5 INCR n
      -> -ERR value is not an integer or out of range
      FLUSHALL
      -> +OK
      RAFT SESSION 1 5 INCR n
      -> -ERR value is not an integer or out of range
      RAFT SESSION
      -> :2
      RAFT SESSION 7 1 INCR n
      -> -SESSIONEXPIRED session 7 has expired or does not exist; the request may have been executed earlier
      RAFT SESSION 1 6 GET n
      -> -ERR only write commands can run in a session
      RAFT SESSION 1 6 RAFT SESSION 1 7 INCR n
      -> -ERR only write commands can run in a session
      RAFT SESSION 1 6 RAFT SESSION
      -> -ERR only write commands can run in a session
      RAFT SESSION 1
      -> -ERR wrong number of arguments for 'raft|session' command
      RAFT SESSION 0 1 INCR n
      -> -ERR session ID and request number must be positive integers
      DBSIZE
      -> :0
      """)
  }

  /// A node that is restored from a snapshot must still detect duplicates.
  @Test func snapshotPreservesSessions() throws {
    var shell = Shell()
    for i in 1...3000 {
      _ = shell.run("RAFT SESSION")
      _ = shell.run("RAFT SESSION \(i) 1 APPEND text \(String(repeating: "x", count: i % 50))")
    }
    #expect(shell.keyspace.snapshotRecords.count > 2)
    var restored = try shell.restored()
    for i in [1, 1500, 3000] {
      let line = "RAFT SESSION \(i) 1 APPEND text x"
      #expect(restored.run(line) == shell.run(line) && restored.run(line) != "")
    }
    #expect(restored.run("STRLEN text") == shell.run("STRLEN text"))
    #expect(restored.run("RAFT SESSION") == ":3001")
  }

  /// Returns a keyspace with a session, and a group on a stream of `count` records.
  private func makeStream(count: Int, replyBytesMax: Int = 1 << 20) throws -> Keyspace {
    var keyspace = Keyspace(replyBytesMax: replyBytesMax)
    let lines = (1...count).map { "XADD s \($0) f v" } + ["XGROUP CREATE s g 0", "RAFT SESSION"]
    _ = try keyspace.apply(
      TimedTransaction(time: 1, requests: lines.map { .command(Shell.arguments($0)) }))
    return keyspace
  }

  @Test(arguments: ["RAFT SESSION 1 1 XREADGROUP GROUP g c STREAMS s 0", "XAUTOCLAIM s g c 0 0"])
  func recordListsOfWritesShareTheReplyBudget(_ line: String) throws {
    var keyspace = try makeStream(count: 100, replyBytesMax: 20_000)
    let lines = ["XREADGROUP GROUP g c STREAMS s >"] + Array(repeating: line, count: 50)
    let replies = try keyspace.apply(
      TimedTransaction(time: 2, requests: lines.map { .command(Shell.arguments($0)) }))
    #expect(PendingReply.retainedBytes(of: replies) < 40_000)
    #expect(Shell.text(replies[50].reply).hasPrefix("-REPLYDROPPED"))
  }

  /// The server never proposes such an entry, but a node must not crash on it.
  @Test func sessionTransactionCanContainARetryOfAnotherRequest() throws {
    var (keyspace, options) = (try makeStream(count: 3), ExecOptions())
    options.session = RequestNumber(session: 1, number: 2)
    let read = Shell.arguments("RAFT SESSION 1 1 XREADGROUP GROUP g c STREAMS s >")
    let transaction = TimedTransaction(time: 2, requests: [.command(read), .exec([read], options)])
    let replies = try keyspace.apply(transaction)
    var counts: [Int] = []
    for reply in replies { reply.forEachRecordList { counts.append($0.count) } }
    #expect(counts == [3, 3])
  }

  @Test func longRangesInASessionAreNotCached() throws {
    var (keyspace, options) = (try makeStream(count: 1000), ExecOptions())
    options.session = RequestNumber(session: 1, number: 1)
    let ranges = Array(repeating: Shell.arguments("XRANGE s - +"), count: 70)
    let transaction = TimedTransaction(time: 2, requests: [.exec(ranges, options)])
    _ = try keyspace.apply(transaction)
    #expect(Shell.text(try keyspace.apply(transaction)[0].reply).hasPrefix("-REPLYDROPPED"))
  }

  @Test(arguments: ["XPENDING s g IDLE 9999 - + 1", "KEYS *x"])
  func transactionCannotRepeatSlowCommandsWithoutLimit(_ line: String) throws {
    var keyspace = try makeStream(count: 1000, replyBytesMax: 20_000)
    let setup = ["XREADGROUP GROUP g c STREAMS s >"] + (0..<1000).map { "SET k\($0) v" }
    _ = try keyspace.apply(
      TimedTransaction(time: 2, requests: setup.map { .command(Shell.arguments($0)) }))
    let commands = Array(repeating: Shell.arguments(line), count: 20)
    let reply = try keyspace.apply(TimedTransaction(time: 3, requests: [.exec(commands)]))[0].reply
    guard case .array(let items) = reply else { throw CommandError("EXEC returned \(reply)") }
    #expect(!Shell.text(items[0]).hasPrefix("-") && Shell.text(items.last!).hasPrefix("-ERR"))
  }

  @Test func longConsumerNameIsRejected() {
    var shell = Shell()
    let name = String(repeating: "n", count: 1025)
    #expect(shell.run("XREADGROUP GROUP g \(name) STREAMS s >").contains("(limit 1024)"))
  }

  @Test func leastRecentlyUsedSessionsAreEvicted() {
    var table = SessionTable<Reply>()
    let first = table.open()
    for _ in 1..<SessionTable<Reply>.countMax { _ = table.open() }
    table.record(1, in: first, reply: .integer(7))
    let last = table.open()
    #expect(table.count < SessionTable<Reply>.countMax)
    guard case .duplicate(.integer(7)) = table.status(of: 1, in: first) else {
      Issue.record("a recently used session was evicted")
      return
    }
    guard case .expired = table.status(of: 1, in: first + 1) else {
      Issue.record("the least recently used session was not evicted")
      return
    }
    guard case .new = table.status(of: 1, in: last) else {
      Issue.record("the newest session was evicted")
      return
    }
  }
}
