// ServerTests: connections, and what becomes of them when clients are hasty, slow, many or hostile.

import LogBuffers
import NIOCore
import RESPKeyspace
import RESPServer
import RaftLog
import Testing

@Suite struct ServerTests {
  /// It is answered although it says nothing more.
  @Test func aClientMayCloseItsSide() async throws {
    try await withServer { port in
      for (question, answer) in [
        ("RAFT LEADER", ":1\r\n"), ("WAIT 5 0", ":0\r\n"),
        ("SET a 1\r\nWAIT 5 0\r\nGET a", "+OK\r\n:0\r\n$1\r\n1\r\n"),
      ] {
        try await Client.with(port) { client in
          try await client.send("\(question)\r\n")
          try await client.finish()
          #expect(try await client.receiveAll() == answer)
        }
      }
    }
  }

  /// Long replies leave in pieces, and in their order.
  @Test func muchIsAnsweredInItsOrder() async throws {
    try await withServer { port in
      let value = String(repeating: "v", count: 300_000)
      let reply = "$300000\r\n\(value)\r\n"
      try await Client.with(port) { client in
        try await client.send("*3\r\n$3\r\nSET\r\n$4\r\nlong\r\n\(reply)")
        #expect(try await client.receive(5) == "+OK\r\n")
        try await client.send(
          String(repeating: "GET long\r\nSTRLEN long\r\n", count: 100) + "PING\r\n")
        for i in 0..<100 {
          #expect(try await client.receive(reply.utf8.count) == reply, "\(i)")
          #expect(try await client.receive(9) == ":300000\r\n")
        }
        #expect(try await client.receive(7) == "+PONG\r\n")
      }
    }
  }

  /// What comes together is answered in order, queries behind the changes before them.
  @Test func pipelinesAreAnsweredInOrder() async throws {
    try await withServer { port in
      try await Client.with(port) { client in
        var sent = ""
        var wanted = ""
        for i in 1...5000 {
          sent += "INCR n\r\n*2\r\n$3\r\nGET\r\n$1\r\nn\r\n"
          wanted += ":\(i)\r\n$\(String(i).count)\r\n\(i)\r\n"
          if i % 1000 == 0 {
            sent += "PING\r\nMULTI\r\nINCR m\r\nEXEC\r\n"
            wanted += "+PONG\r\n+OK\r\n+QUEUED\r\n*1\r\n:\(i / 1000)\r\n"
          }
        }
        try await client.send(sent)
        #expect(try await client.receive(wanted.utf8.count) == wanted)
      }
    }
  }

  /// A client that lost its connection sends its request over another one.
  @Test func aRequestIsCarriedOutOnceWhereverItComesFrom() async throws {
    try await withServer { port in
      try await Client.with(port) { client in
        try await client.expect(
          """
          RAFT SESSION 1 1 INCR n
          -SESSIONEXPIRED there is no session 1 any more, and nobody can say whether this was done
          RAFT SESSION
          :1
          RAFT SESSION 1 1 INCR n
          :1
          """)
      }
      try await Client.with(port) { client in
        try await client.expect(
          """
          RAFT SESSION 1 1 INCR n
          :1
          GET n
          $1 ~ 1
          """)
      }
    }
  }

  /// A client that has said everything, and closed its side, hears the end of it.
  @Test func whatWasAskedBeforeTheEndIsAnswered() async throws {
    try await withServer { port in
      try await Client.with(port) { client in
        try await client.send("SET a 1\r\nGET a\r\nGE")
        try await client.finish()
        #expect(try await client.receiveAll() == "+OK\r\n$1\r\n1\r\n")
      }
    }
  }

  /// Nor does it wait for what may never come, and the end of its connection is nobody's trouble.
  @Test func whoHasLeftDoesNotWait() async throws {
    try await withServer { port in
      for (asked, wanted) in [
        ("SET a 1\r\nXREAD BLOCK 0 STREAMS s $\r\nGET a\r\n", "+OK\r\n*-1\r\n$1\r\n1\r\n"),
        ("WAIT 9 0\r\nGET a\r\n", ":0\r\n$1\r\n1\r\n"),
      ] {
        try await Client.with(port) { client in
          try await client.send(asked)
          try await client.finish()
          #expect(try await client.receiveAll() == wanted)
        }
      }
    }
  }

  /// A few bytes ask for more than anybody can send.
  @Test func aReplyHasAnEnd() async throws {
    try await withServer { port in
      try await Client.with(port) { client in
        let count = 4_000_000
        try await client.send(
          "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$\(count)\r\n" + String(repeating: "x", count: count)
            + "\r\n")
        #expect(try await client.receive(5) == "+OK\r\n")
        try await client.send("MGET" + String(repeating: " a", count: 200) + "\r\nSTRLEN a\r\n")
        #expect(try await client.receive(13) == "-ERR the repl")
        while try await client.receive(1) != "\n" {}
        #expect(try await client.receive(10) == ":4000000\r\n")
        try await client.send("MULTI\r\n")
        #expect(try await client.receive(5) == "+OK\r\n")
        let echo =
          "*2\r\n$4\r\nECHO\r\n$\(count)\r\n" + String(repeating: "x", count: count) + "\r\n"
        try await client.send(echo)
        #expect(try await client.receive(9) == "+QUEUED\r\n")
        try await client.send(echo)
        #expect(try await client.receive(22) == "-ERR a transaction has")
      }
    }
  }

  /// The log may have lines in it that are no business of clients.
  @Test func otherEntriesChangeNoKeys() async throws {
    try await withNode { port, node in
      try await Client.with(port) { client in
        try await client.expect("SET a 1\n+OK")
        for line in ["\tline", "\u{1}", "", "\nKV", "line"] { try await node.append([Bytes(line)]) }
        try await client.expect("GET a\n$1 ~ 1\nDBSIZE\n:1")
      }
    }
  }

  /// What only a newer program understands ends the node before it guesses.
  @Test func aNewerTransactionIsNotGuessedAt() async throws {
    let error = await #expect(throws: NodeError.self) {
      try await withNode { port, node in
        try await Client.with(port) { try await $0.expect("SET a 1\n+OK") }
        _ = try? await node.append([Bytes("\nKV:\u{3}")])
        while (try? await node.read { $0.keyspace.count }) != nil {}
      }
    }
    #expect(error?.message.contains("version 3") == true)
  }

  /// Looking takes longer than such a client waits.
  @Test func whatIsThereIsToldHoweverShortTheWait() async throws {
    try await withServer { port in
      try await Client.with(port) { client in
        try await client.expect("XADD s 1-1 f v\n$3 ~ 1-1")
        for _ in 0..<50 {
          try await client.expect(
            "XREAD BLOCK 1 STREAMS s 0\n*1 ~ *2 ~ $1 ~ s ~ *1 ~ *2 ~ $3 ~ 1-1 ~ *2 ~ $1 ~ f ~ $1 ~ v"
          )
        }
      }
    }
  }

  @Test func readersWaitForEntries() async throws {
    try await withServer { port in
      try await Client.with(port) { reader in
        try await Client.with(port) { writer in
          try await writer.expect("XADD s 1-1 f old\n$3 ~ 1-1")
          try await reader.send("XREAD BLOCK 0 STREAMS s $\r\nPING\r\n")
          // A connection is read in order: whoever hears this knows that the reader waits.
          while try await waiting(writer: &writer) == 0 {}
          try await writer.expect(
            """
            SET other 1
            +OK
            MULTI
            +OK
            XADD s 2-1 f new
            +QUEUED
            XADD s MAXLEN 1 3-1 f newer
            +QUEUED
            EXEC
            *2 ~ $3 ~ 2-1 ~ $3 ~ 3-1
            """)
          let reply =
            "*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*2\r\n$3\r\n3-1\r\n*2\r\n$1\r\nf\r\n$5\r\nnewer\r\n"
          #expect(try await reader.receive(reply.utf8.count) == reply)
          #expect(try await reader.receive(7) == "+PONG\r\n")
          try await reader.expect("XREAD BLOCK 1 STREAMS s $\n*-1")
          try await reader.send("XREAD BLOCK 0 STREAMS s $\r\n")
          while try await waiting(writer: &writer) == 0 {}
          try await writer.expect("CLIENT UNBLOCK 1 ERROR\n:1")
          let error = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"
          #expect(try await reader.receive(error.utf8.count) == error)
        }
      }
    }
  }

  /// How many clients wait for entries, from INFO.
  private func waiting(writer: inout Client) async throws -> Int {
    try await writer.send("INFO clients\r\n")
    let head = try await writer.receive(5)
    let count = Int(head.dropFirst().prefix { $0.isNumber })!
    let text = try await writer.receive(count + 2)
    return Int(text.split(separator: "blocked_clients:")[1].prefix { $0.isNumber })!
  }

  @Test func nonsenseEndsTheConnection() async throws {
    try await withServer { port in
      for (input, wanted) in [
        ("PING\r\n*x\r\n", "+PONG\r\n-ERR Protocol error: invalid multibulk length\r\n"),
        ("SET a 1\r\n*1\r\nPING\r\n", "+OK\r\n-ERR Protocol error: expected '$', got 'P'\r\n"),
        ("*1\r\n$99999999\r\n", "-ERR Protocol error: invalid bulk length\r\n"),
        ("POST / HTTP/1.1\r\nHost: x\r\n\r\nSET a 2\r\n", ""),
      ] {
        try await Client.with(port) { client in
          try await client.send(input)
          #expect(try await client.receiveAll() == wanted, "\(input)")
        }
      }
      try await Client.with(port) { try await $0.expect("GET a\n$1 ~ 1") }
    }
  }

  @Test func thereIsAnEndToClients() async throws {
    try await withServer {
      $0.clientsMax = 1
    } _: { port in
      try await Client.with(port) { first in
        try await first.expect("PING\n+PONG")
        try await Client.with(port) { second in
          let heard = try await second.receiveAll()
          #expect(heard == "-ERR max number of clients reached\r\n")
        }
        try await first.expect("PING\n+PONG")
      }
    }
  }

  /// What a client makes the server keep has a bound, and others go on.
  @Test func whoHasTooMuchKeptIsCutOff() async throws {
    try await withServer {
      $0.memoryBytesMax = 2 << 20
    } _: { port in
      try await Client.with(port) { quiet in
        try await quiet.expect("PING\n+PONG")
        try await Client.with(port) { greedy in
          try await greedy.send("*2\r\n$3\r\nGET\r\n$4000000\r\n")
          // The connection breaks somewhere on the way.
          _ = try? await greedy.send(String(repeating: "x", count: 3_900_000))
          let heard = try? await greedy.receiveAll()
          #expect(heard ?? "" == "")
        }
        try await quiet.expect("PING\n+PONG")
      }
    }
  }

  @Test func thoseInChargeSeeAndEndConnections() async throws {
    try await withServer { port in
      try await Client.with(port) { first in
        try await first.expect("CLIENT SETNAME one\n+OK")
        try await Client.with(port) { second in
          try await second.expect(
            """
            CLIENT KILL ID 1
            :1
            CLIENT KILL ID 1
            :0
            CLIENT KILL 1.2.3.4:5
            -ERR No such client
            WAIT 0 0
            :0
            WAIT 1 1
            :0
            RAFT LEADER
            :1
            RAFT NOPE
            -ERR unknown subcommand; there are RAFT SESSION [session number command ...] | STATUS | MEMBERS | LEADER | TRANSFER id | SNAPSHOT | SCRUB | ADD id host:port [LEARNER] | REPLACE old new host:port | PROMOTE id | REMOVE id
            RAFT ADD 7
            -ERR wrong number of arguments for 'raft|add' command
            RAFT ADD 7 nowhere
            -ERR “nowhere” is no host:port, such as 10.0.0.4:7001
            RAFT ADD 7 127.0.0.1:1 VOTER
            -ERR syntax error
            RAFT ADD 1 127.0.0.1:1
            -ERR this node (ID 1) is not listening on 127.0.0.1:1; restart it there first
            RAFT ADD 1 127.0.0.1:1 LEARNER
            -ERR node 1 is already a voter; give the new node an unused ID
            RAFT REPLACE 3 4 127.0.0.1:1
            -ERR node 3 is not a member of the cluster
            RAFT PROMOTE 3
            -ERR node 3 is not a member of the cluster
            RAFT REMOVE 3
            -ERR node 3 is not a member of the cluster
            RAFT REMOVE 1
            -ERR the configuration has no voters
            RAFT TRANSFER 7
            -ERR node 7 is no voter of the group, or leads already
            """)
          #expect(try await first.receiveAll() == "")
          try await second.send("CLIENT KILL SKIPME no\r\n")
          #expect(try await second.receiveAll() == ":1\r\n")
        }
      }
    }
  }
}
