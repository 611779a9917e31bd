import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import TestSupport
import Testing

/// Tests string commands against the replies of Redis 8, and the execution of transactions.
@Suite struct StringTests {
  private var shell = Shell()

  @Test mutating func valuesAreSetAndRead() {
    shell.expect(
      """
      GET a
      -> $-1
      SET a 1
      -> +OK
      get a
      -> $1 1
      STRLEN a
      -> :1
      STRLEN none
      -> :0
      GETSET a 22
      -> $1 1
      GETSET b x
      -> $-1
      MSET a 3 c 4 a 5
      -> +OK
      MGET a none c
      -> *3 $1 5 $-1 $1 4
      EXISTS a a none
      -> :2
      DBSIZE
      -> :3
      DEL a a none
      -> :1
      TYPE a
      -> +none
      TYPE b
      -> +string
      SETNX a 1
      -> :1
      SETNX a 2
      -> :0
      FLUSHALL ASYNC
      -> +OK
      DBSIZE
      -> :0
      """)
  }

  @Test mutating func setSupportsConditionsAndGet() {
    shell.expect(
      """
      SET a 1 XX
      -> $-1
      SET a 1 XX GET
      -> $-1
      EXISTS a
      -> :0
      SET a 1 nx get
      -> $-1
      SET a 2 NX
      -> $-1
      SET a 2 NX GET
      -> $1 1
      GET a
      -> $1 1
      SET a 3 XX
      -> +OK
      SET a 4 GET XX
      -> $1 3
      SET a 5 NX XX
      -> -ERR syntax error
      SET a 5 EX 10 PX 10
      -> -ERR syntax error
      SET a 5 KEEPTTL EX 10
      -> -ERR syntax error
      GET a
      -> $1 4
      """)
  }

  @Test mutating func incrementAndAppendUpdateValues() {
    shell.expect(
      """
      INCR n
      -> :1
      INCRBY n 41
      -> :42
      DECR n
      -> :41
      DECRBY n 41
      -> :0
      SET n 9223372036854775807
      -> +OK
      INCR n
      -> -ERR increment or decrement would overflow
      DECRBY n -9223372036854775808
      -> -ERR decrement would overflow
      INCRBY n 1.5
      -> -ERR value is not an integer or out of range
      SET n " 1"
      -> +OK
      INCR n
      -> -ERR value is not an integer or out of range
      GET n
      -> $2  1
      APPEND n 23
      -> :4
      APPEND m ab
      -> :2
      GET n
      -> $4  123
      """)
  }

  @Test mutating func invalidCommandsReturnRedisErrors() {
    shell.expect(
      """
      GET
      -> -ERR wrong number of arguments for 'get' command
      mset a
      -> -ERR wrong number of arguments for 'mset' command
      MSET a 1 b
      -> -ERR wrong number of arguments for 'mset' command
      FoO
      -> -ERR unknown command 'FoO'
      FoO a b
      -> -ERR unknown command 'FoO', with args beginning with: 'a' 'b'
      FLUSHALL now
      -> -ERR syntax error
      XADD s 1-1 f v
      -> $3 1-1
      GET s
      -> -WRONGTYPE Operation against a key holding the wrong kind of value
      SET s 1 GET
      -> -WRONGTYPE Operation against a key holding the wrong kind of value
      INCR s
      -> -WRONGTYPE Operation against a key holding the wrong kind of value
      MGET s
      -> *1 $-1
      SETNX s 1
      -> :0
      SET s 1
      -> +OK
      """)
  }

  /// As in Redis, a failed command neither rolls back nor aborts the transaction.
  @Test mutating func transactionContinuesAfterFailedCommand() throws {
    let lines = ["SET a x", "INCR a", "SET b 1", "GET a"]
    let transaction = TimedTransaction(time: 5, requests: [.exec(lines.map(Shell.arguments))])
    let text = Shell.text(try shell.keyspace.apply(transaction)[0].reply)
    #expect(text == "*4 +OK -ERR value is not an integer or out of range +OK $1 x")
  }

  /// Applying a committed entry throws if the entry contains an unsupported command. Nodes that run
  /// a newer release may execute that command, so skipping it would make the replicas diverge.
  @Test(arguments: ["NOPE", "SET a 1 IFNE 10"])
  mutating func committedUnsupportedCommandThrows(_ line: String) {
    let error = #expect(throws: FormatError.self) {
      try shell.keyspace.apply(
        TimedTransaction(
          time: 5, requests: [.exec([Shell.arguments("SET b 1"), Shell.arguments(line)])]))
    }
    #expect(error?.code == .unsupported)
  }

  /// The keyspace stops executing requests once their replies reach `bytesMax`, so that the client
  /// can receive those replies before more are produced.
  @Test mutating func replyBytesAreBounded() throws {
    let value = String(repeating: "v", count: 1 << 20)
    #expect(shell.run("SET long \(value)") == "+OK")
    let get = Request.command(Shell.arguments("GET long"))
    let requests = Array(repeating: get, count: 10)
    #expect(shell.keyspace.replies(to: requests, bytesMax: 3 << 20).count == 3)
    // An `EXEC` produces a single reply, so it cannot pause partway. Instead, once its results
    // total 64 MiB, each remaining read returns an error.
    let exec = Request.exec(Array(repeating: Shell.arguments("GET long"), count: 70))
    guard case .array(let items)? = shell.keyspace.replies(to: [exec]).first
    else {
      Issue.record("EXEC did not return an array")
      return
    }
    #expect(items.count == 70 && items[63] == .bulk(Array(value.utf8)))
    #expect(Shell.text(items[64]).hasPrefix("-ERR transaction replies exceed"))
  }

  /// `GETSET` returns the old value even past the reply byte limit. The value has been overwritten,
  /// so the client could not fetch it with another request.
  @Test mutating func getsetRepliesAreExemptFromByteLimit() throws {
    let value = String(repeating: "v", count: 1 << 20)
    #expect(shell.run("SET long \(value)") == "+OK")
    let getset = Request.command(Shell.arguments("GETSET long \(value)"))
    let transaction = TimedTransaction(time: 5, requests: Array(repeating: getset, count: 70))
    let replies = try shell.keyspace.apply(transaction).map(\.reply)
    #expect(replies.count == 70 && replies.allSatisfy { $0 == .bulk(Array(value.utf8)) })
  }

  /// Each read sees the state at its position in the transaction, even if its reply is evaluated
  /// after a later transaction has changed the key.
  @Test mutating func readsSeeStateAtTheirPositionInTransaction() throws {
    let lines = ["SET a 1", "GET a", "SET a 2", "GET a", "DEL a", "GET a"]
    let requests = lines.map { Request.command(Shell.arguments($0)) }
    let pending = try shell.keyspace.apply(TimedTransaction(time: 5, requests: requests))
    #expect(shell.run("SET a 3") == "+OK")
    #expect(pending.map { Shell.text($0.reply) } == ["+OK", "$1 1", "+OK", "$1 2", ":1", "$-1"])
  }

  /// A read is evaluated immediately if a write follows it in the same transaction. Reads after the
  /// last write are deferred until their replies are needed.
  ///
  /// A deferred read holds a copy-on-write copy of the keyspace, so a later `APPEND` would have to
  /// copy the entire value. The test also checks that `apply` performs the writes but returns no
  /// replies if no client is waiting.
  @Test mutating func readsBetweenWritesAreNotDeferred() throws {
    #expect(shell.run("SET long \(String(repeating: "v", count: 1 << 20))") == "+OK")
    let lines = Array(repeating: ["STRLEN long", "APPEND long x"], count: 500).flatMap { $0 }
    let requests = (lines + ["GET long"]).map { Request.command(Shell.arguments($0)) }
    let transaction = TimedTransaction(time: 5, requests: requests)
    var replica = shell.keyspace
    let pending = try shell.keyspace.apply(transaction)
    let isDeferred = pending.map { if case .deferred = $0 { true } else { false } }
    #expect(isDeferred.count { $0 } == 1 && isDeferred.last == true)
    #expect(pending[998].reply == .integer(1 << 20 + 499), "replies must be in request order")
    #expect(try replica.apply(transaction, isAwaited: false).isEmpty)
    let isEqual = replica.execute(.get(Array("long".utf8))) == pending[1000].reply
    #expect(isEqual)
  }

  /// An oversized read uses up the transaction's budget, so that repeating it takes no time.
  @Test func oversizedReadExhaustsReplyBudget() throws {
    var shell = Shell(keyspace: Keyspace(replyBytesMax: 1000))
    for i in 0..<100 { _ = shell.run("SET key\(i) v") }
    let keys = Shell.arguments("KEYS *")
    guard case .array(let items) = shell.keyspace.replies(to: [.exec([keys, keys])])[0] else {
      Issue.record("EXEC did not return an array")
      return
    }
    #expect(Shell.text(items[0]).hasPrefix("-ERR the keys exceed"))
    #expect(Shell.text(items[1]).hasPrefix("-ERR transaction replies exceed"))
  }
}
