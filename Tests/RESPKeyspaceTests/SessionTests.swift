import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import RaftSessions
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

  /// An entry with a session command uses format version 2, so that a release without session
  /// support cannot misinterpret it. Other entries still use version 1.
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
