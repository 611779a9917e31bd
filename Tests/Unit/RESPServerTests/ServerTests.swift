import LogBuffers
import NIOCore
import RESPKeyspace
import RESPServer
import RaftLog
import Testing

/// Tests the server over TCP: pipelining, half-close, blocking commands and resource limits.
@Suite struct ServerTests {
  @Test func halfClosedClientReceivesReplies() async throws {
    try await withServer { port in
      for (request, expected) in [
        ("RAFT LEADER", ":1\r\n"), ("WAIT 5 0", ":0\r\n"),
        ("SET a 1\r\nWAIT 5 0\r\nGET a", "+OK\r\n:0\r\n$1\r\n1\r\n"),
      ] {
        try await Client.withConnection(port) { client in
          try await client.send("\(request)\r\n")
          try await client.closeOutput()
          #expect(try await client.receiveAll() == expected)
        }
      }
    }
  }

  /// The replies are large enough to need several writes.
  @Test func largeRepliesArriveInOrder() async throws {
    try await withServer { port in
      let value = String(repeating: "v", count: 300_000)
      let reply = "$300000\r\n\(value)\r\n"
      try await Client.withConnection(port) { client in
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

  /// Each read must observe the writes that precede it in the pipeline.
  @Test func pipelinedRequestsExecuteInOrder() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        var sent = ""
        var expected = ""
        for i in 1...5000 {
          sent += "INCR n\r\n*2\r\n$3\r\nGET\r\n$1\r\nn\r\n"
          expected += ":\(i)\r\n$\(String(i).count)\r\n\(i)\r\n"
          if i % 1000 == 0 {
            sent += "PING\r\nMULTI\r\nINCR m\r\nEXEC\r\n"
            expected += "+PONG\r\n+OK\r\n+QUEUED\r\n*1\r\n:\(i / 1000)\r\n"
          }
        }
        try await client.send(sent)
        #expect(try await client.receive(expected.utf8.count) == expected)
      }
    }
  }

  /// A client that loses its connection retries the request on a new connection.
  @Test func sessionDeduplicatesAcrossConnections() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        try await client.expect(
          """
          RAFT SESSION 1 1 INCR n
          -SESSIONEXPIRED session 1 has expired or does not exist; the request may have been executed earlier
          RAFT SESSION
          :1
          RAFT SESSION 1 1 INCR n
          :1
          """)
      }
      try await Client.withConnection(port) { client in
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

  @Test func halfCloseDiscardsOnlyTheIncompleteRequest() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        try await client.send("SET a 1\r\nGET a\r\nGE")
        try await client.closeOutput()
        #expect(try await client.receiveAll() == "+OK\r\n$1\r\n1\r\n")
      }
    }
  }

  /// A half-close ends a blocked `XREAD` or `WAIT`. With a timeout of 0, the command could
  /// otherwise hold the connection open forever.
  @Test func halfCloseUnblocksBlockingCommands() async throws {
    try await withServer { port in
      for (requests, expected) in [
        ("SET a 1\r\nXREAD BLOCK 0 STREAMS s $\r\nGET a\r\n", "+OK\r\n*-1\r\n$1\r\n1\r\n"),
        ("WAIT 9 0\r\nGET a\r\n", ":0\r\n$1\r\n1\r\n"),
      ] {
        try await Client.withConnection(port) { client in
          try await client.send(requests)
          try await client.closeOutput()
          #expect(try await client.receiveAll() == expected)
        }
      }
    }
  }

  /// The server limits the sizes of replies and queued transactions. Without a limit, this `MGET`
  /// of a few hundred bytes would produce an 800 MB reply.
  @Test func oversizedReplyAndTransactionAreRejected() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        let count = 4_000_000
        try await client.send(
          "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$\(count)\r\n" + String(repeating: "x", count: count)
            + "\r\n")
        #expect(try await client.receive(5) == "+OK\r\n")
        try await client.send("MGET" + String(repeating: " a", count: 200) + "\r\nSTRLEN a\r\n")
        #expect(try await client.receive(19) == "-ERR reply of about")
        while try await client.receive(1) != "\n" {}
        #expect(try await client.receive(10) == ":4000000\r\n")
        try await client.send("MULTI\r\n")
        #expect(try await client.receive(5) == "+OK\r\n")
        let echo =
          "*2\r\n$4\r\nECHO\r\n$\(count)\r\n" + String(repeating: "x", count: count) + "\r\n"
        try await client.send(echo)
        #expect(try await client.receive(9) == "+QUEUED\r\n")
        try await client.send(echo)
        #expect(try await client.receive(24) == "-ERR transaction exceeds")
      }
    }
  }

  /// The state machine skips entries that are not transactions, such as entries appended without
  /// going through the server.
  @Test func nonTransactionEntriesAreIgnored() async throws {
    try await withNode { port, node in
      try await Client.withConnection(port) { client in
        try await client.expect("SET a 1\n+OK")
        for line in ["\tline", "\u{1}", "", "\nKV", "line"] { try await node.perform(Bytes(line)) }
        try await client.expect("GET a\n$1 ~ 1\nDBSIZE\n:1")
      }
    }
  }

  /// A node halts on an entry with an unsupported version or type. Skipping or misinterpreting
  /// the entry would make this replica diverge.
  @Test(arguments: [("\nKV:\u{6}", "version 6"), ("\nKZ:\u{1}", "type of the entry")])
  func unsupportedEntryHaltsNode(entry: String, message: String) async throws {
    let error = await #expect(throws: NodeError.self) {
      try await withNode { port, node in
        try await Client.withConnection(port) { try await $0.expect("SET a 1\n+OK") }
        _ = try? await node.perform(Bytes(entry))
        while (try? await node.read { $0.keyspace.count }) != nil {}
      }
    }
    #expect(error?.message.contains(message) == true)
  }

  /// `XREAD BLOCK` returns existing entries even if its 1 ms timeout expires before the initial
  /// read completes.
  @Test func blockingReadReturnsExistingEntriesDespiteShortTimeout() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        try await client.expect("XADD s 1-1 f v\n$3 ~ 1-1")
        for _ in 0..<50 {
          try await client.expect(
            "XREAD BLOCK 1 STREAMS s 0\n*1 ~ *2 ~ $1 ~ s ~ *1 ~ *2 ~ $3 ~ 1-1 ~ *2 ~ $1 ~ f ~ $1 ~ v"
          )
        }
      }
    }
  }

  @Test func blockingReadEndsOnAppendTimeoutOrUnblock() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { reader in
        try await Client.withConnection(port) { writer in
          try await writer.expect("XADD s 1-1 f old\n$3 ~ 1-1")
          try await reader.send("XREAD BLOCK 0 STREAMS s $\r\nPING\r\n")
          // Wait until the reader is blocked, so that `$` is resolved before the writes below.
          while try await blockedClientCount(using: &writer) == 0 {}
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
          while try await blockedClientCount(using: &writer) == 0 {}
          try await writer.expect("CLIENT UNBLOCK 1 ERROR\n:1")
          let error = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"
          #expect(try await reader.receive(error.utf8.count) == error)
        }
      }
    }
  }

  /// Returns the `blocked_clients` field of `INFO`.
  private func blockedClientCount(using client: inout Client) async throws -> Int {
    try await client.send("INFO clients\r\n")
    let head = try await client.receive(5)
    let count = Int(head.dropFirst().prefix { $0.isNumber })!
    let text = try await client.receive(count + 2)
    return Int(text.split(separator: "blocked_clients:")[1].prefix { $0.isNumber })!
  }

  @Test func protocolErrorClosesConnection() async throws {
    try await withServer { port in
      for (input, expected) in [
        ("PING\r\n*x\r\n", "+PONG\r\n-ERR Protocol error: invalid multibulk length\r\n"),
        ("SET a 1\r\n*1\r\nPING\r\n", "+OK\r\n-ERR Protocol error: expected '$', got 'P'\r\n"),
        ("*1\r\n$99999999\r\n", "-ERR Protocol error: invalid bulk length\r\n"),
        ("POST / HTTP/1.1\r\nHost: x\r\n\r\nSET a 2\r\n", ""),
      ] {
        try await Client.withConnection(port) { client in
          try await client.send(input)
          #expect(try await client.receiveAll() == expected, "\(input)")
        }
      }
      try await Client.withConnection(port) { try await $0.expect("GET a\n$1 ~ 1") }
    }
  }

  @Test func connectionsOverClientLimitAreRejected() async throws {
    try await withServer {
      $0.clientsMax = 1
    } _: { port in
      try await Client.withConnection(port) { first in
        try await first.expect("PING\n+PONG")
        try await Client.withConnection(port) { second in
          let received = try await second.receiveAll()
          #expect(received == "-ERR max number of clients reached\r\n")
        }
        try await first.expect("PING\n+PONG")
      }
    }
  }

  /// Only the client that uses the memory is disconnected. The other client keeps working.
  @Test func clientOverMemoryLimitIsDisconnected() async throws {
    try await withServer {
      $0.memoryBytesMax = 2 << 20
    } _: { port in
      try await Client.withConnection(port) { quiet in
        try await quiet.expect("PING\n+PONG")
        try await Client.withConnection(port) { greedy in
          try await greedy.send("*2\r\n$3\r\nGET\r\n$4000000\r\n")
          // The server may close the connection during this write.
          _ = try? await greedy.send(String(repeating: "x", count: 3_900_000))
          let received = try? await greedy.receiveAll()
          #expect(received ?? "" == "")
        }
        try await quiet.expect("PING\n+PONG")
      }
    }
  }

  @Test func adminCommandsKillClientsAndValidateArguments() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { first in
        try await first.expect("CLIENT SETNAME one\n+OK")
        try await Client.withConnection(port) { second in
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
            -ERR unknown subcommand; usage: RAFT SESSION [session number command ...] | STATUS | MEMBERS | LEADER | TRANSFER id | SNAPSHOT | SCRUB | VERIFY | ADD id host:port [LEARNER] | REPLACE old new host:port | PROMOTE id | REMOVE id
            RAFT ADD 7
            -ERR wrong number of arguments for 'raft|add' command
            RAFT ADD 7 nowhere
            -ERR invalid address 'nowhere'; expected host:port, such as 10.0.0.4:7001
            RAFT ADD 7 127.0.0.1:1 VOTER
            -ERR syntax error
            RAFT ADD 1 127.0.0.1:1
            -ERR this node (ID 1) is not listening on 127.0.0.1:1; restart it with that address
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
            -ERR node 7 is not a voter, or is already the leader
            """)
          #expect(try await first.receiveAll() == "")
          try await second.send("CLIENT KILL SKIPME no\r\n")
          #expect(try await second.receiveAll() == ":1\r\n")
        }
      }
    }
  }
}
