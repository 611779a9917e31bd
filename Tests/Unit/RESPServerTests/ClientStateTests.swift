import RESPServer
import Testing

/// Tests per-connection state: protocol version, authentication, `MULTI` and reply mode.
@Suite struct ClientStateTests {
  @Test func handshakeAndIntrospectionCommandsMatchRedis() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        try await client.expect(
          """
          PING
          +PONG
          ping "a b"
          $3 ~ a b
          PING a b
          -ERR wrong number of arguments for 'ping' command
          ECHO x
          $1 ~ x
          HELLO 4
          -NOPROTO unsupported protocol version
          HELLO x
          -ERR Protocol version is not an integer or out of range
          HELLO 3 FOO
          -ERR Syntax error in HELLO option 'FOO'
          GET missing
          $-1
          HELLO 3 SETNAME me
          %7 ~ $6 ~ server ~ $5 ~ redis ~ $7 ~ version ~ $6 ~ 7.0.15 ~ $5 ~ proto ~ :3 ~ $2 ~ id ~ :1 ~ $4 ~ mode ~ $10 ~ standalone ~ $4 ~ role ~ $6 ~ master ~ $7 ~ modules ~ *0
          GET missing
          _
          CLIENT GETNAME
          $2 ~ me
          CLIENT ID
          :1
          RESET
          +RESET
          CLIENT GETNAME
          $-1
          SELECT 0
          +OK
          SELECT 1
          -ERR DB index is out of range
          CLIENT NOPE
          -ERR unknown subcommand 'NOPE'. Try CLIENT HELP.
          CONFIG HELP
          *1 ~ +CONFIG GET
          CLIENT SETNAME
          -ERR wrong number of arguments for 'client|setname' command
          CLIENT SETINFO LIB-NAME mine
          +OK
          CONFIG GET save
          *2 ~ $4 ~ save ~ $0 ~ 
          config get append*
          *4 ~ $10 ~ appendonly ~ $3 ~ yes ~ $11 ~ appendfsync ~ $6 ~ always
          CONFIG GET nope
          *0
          COMMAND GETKEYS MSET a 1 b 2
          *2 ~ $1 ~ a ~ $1 ~ b
          COMMAND GETKEYS XREAD COUNT 1 STREAMS s t 0 0
          *2 ~ $1 ~ s ~ $1 ~ t
          COMMAND INFO get nope
          *2 ~ *10 ~ $3 ~ get ~ :2 ~ *2 ~ +readonly ~ +fast ~ :1 ~ :1 ~ :1 ~ *0 ~ *0 ~ *0 ~ *0 ~ *-1
          COMMAND DOCS
          *0
          QUIT
          +OK
          """)
        #expect(try await client.receiveAll() == "")
      }
    }
  }

  @Test func commandsRequireAuthenticationWhenPasswordIsSet() async throws {
    try await withServer {
      $0.password = Array("secret".utf8)
    } _: { port in
      try await Client.withConnection(port) { client in
        try await client.expect(
          """
          GET a
          -NOAUTH Authentication required.
          NOPE
          -ERR unknown command 'NOPE'
          PING
          -NOAUTH Authentication required.
          MULTI
          -NOAUTH Authentication required.
          HELLO 3
          -NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time
          AUTH secre
          -WRONGPASS invalid username-password pair or user is disabled.
          AUTH secrets
          -WRONGPASS invalid username-password pair or user is disabled.
          AUTH other secret
          -WRONGPASS invalid username-password pair or user is disabled.
          AUTH secret
          +OK
          SET a 1
          +OK
          AUTH wrong
          -WRONGPASS invalid username-password pair or user is disabled.
          GET a
          $1 ~ 1
          RESET
          +RESET
          GET a
          -NOAUTH Authentication required.
          AUTH default secret
          +OK
          """)
      }
      // An unauthenticated client has a much lower request size limit.
      try await Client.withConnection(port) { client in
        try await client.send("*2\r\n$4\r\nAUTH\r\n$20000\r\n")
        #expect(
          try await client.receiveAll() == "-ERR Protocol error: invalid bulk length\r\n")
      }
    }
  }

  @Test(arguments: [
    "RAFT TRANSFER 1", "RAFT SNAPSHOT", "raft scrub", "RAFT ADD 2 h:1", "RAFT ADD 2 h:1 LEARNER",
    "RAFT REPLACE 1 2 h:1", "RAFT PROMOTE 2", "RAFT REMOVE 1", "CLIENT KILL ID 9", "CLIENT LIST",
    "CLIENT UNBLOCK 9",
  ])
  func administrativeCommandRequiresAdminUser(command: String) async throws {
    let name = command.lowercased().split(separator: " ").prefix(2).joined(separator: "|")
    try await withServer {
      $0.adminPassword = Array("root".utf8)
    } _: { port in
      try await Client.withConnection(port) { client in
        try await client.expect(
          """
          \(command)
          -NOPERM this user has no permissions to run the '\(name)' command
          MULTI
          +OK
          \(command)
          -ERR Command not allowed inside a transaction
          EXEC
          -EXECABORT Transaction discarded because of previous errors.
          """)
      }
    }
  }

  @Test func adminRightsLastUntilResetOrAnotherLogin() async throws {
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled."
    let denied = "-NOPERM this user has no permissions to run the 'client|unblock' command"
    try await withServer {
      $0.password = Array("secret".utf8)
      $0.adminPassword = Array("root".utf8)
    } _: { port in
      try await Client.withConnection(port) { client in
        try await client.expect(
          """
          AUTH root
          \(wrong)
          AUTH admin secret
          \(wrong)
          AUTH admin root
          +OK
          CLIENT UNBLOCK 9
          :0
          SET a 1
          +OK
          AUTH secret
          +OK
          CLIENT UNBLOCK 9
          \(denied)
          HELLO 2 AUTH admin root FOO
          -ERR Syntax error in HELLO option 'FOO'
          CLIENT UNBLOCK 9
          \(denied)
          AUTH admin root
          +OK
          RESET
          +RESET
          CLIENT UNBLOCK 9
          -NOAUTH Authentication required.
          AUTH secret
          +OK
          CLIENT UNBLOCK 9
          \(denied)
          """)
      }
    }
  }

  @Test func adminUserDoesNotExistWithoutAdminPassword() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        try await client.expect(
          """
          AUTH admin anything
          -WRONGPASS invalid username-password pair or user is disabled.
          CLIENT UNBLOCK 9
          :0
          """)
      }
    }
  }

  @Test func multiQueuesCommandsUntilExecOrDiscard() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        try await client.expect(
          """
          EXEC
          -ERR EXEC without MULTI
          DISCARD
          -ERR DISCARD without MULTI
          MULTI
          +OK
          MULTI
          -ERR MULTI calls can not be nested
          EXEC
          *0
          MULTI
          +OK
          SET a x
          +QUEUED
          PING
          +QUEUED
          INCR a
          +QUEUED
          GET a
          +QUEUED
          ECHO y
          +QUEUED
          EXEC
          *5 ~ +OK ~ +PONG ~ -ERR value is not an integer or out of range ~ $1 ~ x ~ $1 ~ y
          MULTI
          +OK
          GET a
          +QUEUED
          EXEC
          *1 ~ $1 ~ x
          MULTI
          +OK
          SET a lost
          +QUEUED
          NOPE
          -ERR unknown command 'NOPE'
          EXEC
          -EXECABORT Transaction discarded because of previous errors.
          MULTI
          +OK
          SET a lost
          +QUEUED
          SELECT 0
          -ERR Command not allowed inside a transaction
          DISCARD
          +OK
          GET a
          $1 ~ x
          MULTI
          +OK
          XREAD BLOCK 0 STREAMS s 0
          +QUEUED
          EXEC
          *1 ~ *-1
          """)
      }
    }
  }

  @Test func clientReplyOffAndSkipSuppressReplies() async throws {
    try await withServer { port in
      try await Client.withConnection(port) { client in
        try await client.send("CLIENT REPLY OFF\r\nSET a 1\r\nNOPE\r\nCLIENT REPLY ON\r\n")
        #expect(try await client.receive(5) == "+OK\r\n")
        try await client.send("CLIENT REPLY SKIP\r\nGET a\r\nGET a\r\nINCR a\r\n")
        #expect(try await client.receive(11) == "$1\r\n1\r\n:2\r\n")
      }
    }
  }
}
