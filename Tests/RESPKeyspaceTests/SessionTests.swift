// SessionTests: requests that are carried out once, however often they are sent.

import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import RaftSessions
import Testing

@Suite struct SessionTests {
  @Test func whatIsSentAgainIsNotDoneAgain() {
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
      -> -ERR request 2 has followed this one: its answer is not kept, and it may have been done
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
      -> -SESSIONEXPIRED there is no session 7 any more, and nobody can say whether this was done
      RAFT SESSION 1 6 GET n
      -> -ERR a session is for commands that write
      RAFT SESSION 1 6 RAFT SESSION 1 7 INCR n
      -> -ERR a session is for commands that write
      RAFT SESSION 1 6 RAFT SESSION
      -> -ERR a session is for commands that write
      RAFT SESSION 1
      -> -ERR wrong number of arguments for 'raft|session' command
      RAFT SESSION 0 1 INCR n
      -> -ERR a session and its requests have numbers of 1 or more
      DBSIZE
      -> :0
      """)
  }

  /// Whoever gets the state in a snapshot knows them, too.
  @Test func sessionsAreInASnapshot() throws {
    var shell = Shell()
    for i in 1...3000 {
      _ = shell.run("RAFT SESSION")
      _ = shell.run("RAFT SESSION \(i) 1 APPEND text \(String(repeating: "x", count: i % 50))")
    }
    var parts: [Bytes] = []
    shell.keyspace.encode { parts.append($0) }
    #expect(parts.count > 2)
    var other = Shell()
    for part in parts { try other.keyspace.restoreRecord(part.span) }
    for i in [1, 1500, 3000] {
      let line = "RAFT SESSION \(i) 1 APPEND text x"
      #expect(other.run(line) == shell.run(line) && other.run(line) != "")
    }
    #expect(other.run("STRLEN text") == shell.run("STRLEN text"))
    #expect(other.run("RAFT SESSION") == ":3001")
  }

  /// An older program must not take it for something else.
  @Test func entriesWithSessionsHaveAVersionOfTheirOwn() throws {
    for (line, version) in [("RAFT SESSION", 2), ("INCR n", 1)] as [(String, UInt8)] {
      let transaction = Transaction(time: 1, requests: [.command(Shell.words(line))])
      #expect(transaction.encoded.array[4] == version)
    }
    let append = Transaction(
      time: 1, requests: [.command(Shell.words("RAFT SESSION 1 1 XADD s * n m"))])
    #expect(try append.committed().appendedStreams == [Array("s".utf8)])
  }

  @Test func thoseGoThatWereNotUsedForLongest() {
    var table = SessionTable<Int>()
    let first = table.open()
    for _ in 1..<SessionTable<Int>.countMax { _ = table.open() }
    table.record(1, in: first, reply: 7)
    let last = table.open()
    #expect(table.count < SessionTable<Int>.countMax)
    guard case .duplicate(7) = table.status(of: 1, in: first) else {
      Issue.record("one that was used is gone")
      return
    }
    guard case .expired = table.status(of: 1, in: first + 1) else {
      Issue.record("one that was not used is there")
      return
    }
    guard case .new = table.status(of: 1, in: last) else {
      Issue.record("the newest one is gone")
      return
    }
  }
}
