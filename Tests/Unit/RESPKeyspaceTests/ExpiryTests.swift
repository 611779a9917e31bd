import RESPCodec
import RESPKeyspace
import Testing

/// Tests key expiry, stream retention and `WATCH`, which all depend on the order of log entries.
@Suite struct ExpiryTests {
  private var shell = Shell()

  @Test mutating func keyExpiresWithTheFirstEntryAtItsDeadline() {
    shell.expect(
      """
      SET a 1 PX 1500
      -> +OK
      XADD s 1 f v
      -> $3 1-0
      PEXPIREAT s 2501
      -> :1
      INCR a
      -> :2
      TTL a
      -> :2
      @ 2499
      PTTL a
      -> :1
      @ 2500
      EXISTS a s
      -> :1
      """)
    #expect(shell.keyspace.nextDeadline == 2501 && shell.keyspace.logUsage.firstIndex == 2)
    shell.time = 2501
    #expect(shell.run("DBSIZE") == ":0" && shell.keyspace.usedBytes == 0)
    #expect(shell.keyspace.nextDeadline == nil && shell.keyspace.logUsage.firstIndex == nil)
  }

  @Test mutating func localClockChangesOnlyRelativeTimes() {
    _ = shell.run("SET a 1 PX 1000")
    let reads = ["PTTL a", "GET a"].map { Request.command(Shell.arguments($0)) }
    for (localTime, remaining) in [(0, 1000), (1400, 600), (.max, 0)] as [(UInt64, Int64)] {
      var copy = shell.keyspace
      copy.localTime = localTime
      #expect(copy.replies(to: reads) == [.integer(remaining), .bulk("1")])
    }
  }

  @Test mutating func readsFollowAStepBackBeforeTheNextWrite() {
    shell.time = 9000
    _ = shell.run("SET a 1 PX 1000")
    var copy = shell.keyspace
    copy.localTime = 2000
    #expect(copy.replies(to: [.command(Shell.arguments("PTTL a"))]) == [.integer(8000)])
  }

  /// One entry removes a bounded number of keys. The others must stay expired whatever follows.
  @Test(arguments: [100_000, 99_500, 1000] as [UInt64])
  mutating func expiredKeysDoNotReturnWhenTheClockStepsBackward(time: UInt64) throws {
    _ = try shell.apply((1...7000).map { .command(Shell.arguments("SET \($0) v PXAT 99900")) })
    shell.time = 100_000
    #expect(shell.run("KEYS *") == "*0" && shell.keyspace.count > 4000)
    #expect(shell.keyspace.nextDeadline == 0)
    shell = try shell.restored()
    shell.time = time
    #expect(try shell.exec(["GET 7000", "APPEND 6999 x", "TTL 6999"]) == "*3 $-1 :1 :-1")
    #expect(try shell.exec(["XADD 6998 1 f v", "DEL 6997", "EXISTS 6996"]) == "*3 $3 1-0 :0 :0")
    for _ in 0..<2 { _ = try shell.apply([]) }
    #expect(shell.keyspace.count == 2 && shell.keyspace.nextDeadline == nil)
  }

  /// The relocation also enforces the new default retention, which changes the stream.
  @Test mutating func relocationDoesNotBringBackAnExpiredStream() throws {
    _ = try shell.apply((1...7000).map { .command(Shell.arguments("SET \($0) v PXAT 90000")) })
    _ = try shell.exec(["XADD s 1 f v", "XADD s 2 f v", "PEXPIREAT s 99000"])
    let relocation = shell.planRelocation(bytesMax: .max)[0]
    shell.time = 100_000
    _ = shell.run("XRETENTION SETDEFAULT MAXLEN 1")
    shell.time = 80_000
    _ = try shell.apply([])
    #expect(try shell.relocate(relocation) == 2)
    #expect(shell.run("EXISTS s") == ":0")
  }

  @Test mutating func clockThatStepsBackTwiceExpiresOnlyTheOldKeysInSmallSteps() throws {
    func add(_ prefix: String, deadline: Int) throws {
      _ = try shell.apply(
        (1...20_000).map { .command(Shell.arguments("SET \(prefix)\($0) v PXAT \(deadline)")) })
    }
    func step(to time: UInt64) throws {
      let count = shell.keyspace.count
      shell = try shell.restored()
      shell.time = time
      _ = try shell.apply([])
      #expect(count - shell.keyspace.count <= 2048)
    }
    try add("a", deadline: 90_000)
    // Trimming this stream after it has expired must not bring it back.
    _ = try shell.exec(["XADD s 1 f v", "XRETENTION SET s MAXAGE 50", "PEXPIREAT s 99000"])
    _ = shell.run("SET kept v PXAT 200000")
    for time in [100_000, 10_000] as [UInt64] { try step(to: time) }
    try add("b", deadline: 20_000)
    #expect(
      try shell.exec(["EXISTS a20000", "EXISTS b20000", "PEXPIREAT kept 70000"]) == "*3 :0 :1 :1")
    for time in [60_000, 5000] as [UInt64] { try step(to: time) }
    _ = shell.run("SET new v PXAT 6000")
    while shell.keyspace.count > 2 {
      #expect(shell.run("EXISTS a20000 a9999 b20000 b9999 s") == ":0")
      try #require(shell.keyspace.nextDeadline == 0 || shell.keyspace.count == 2)
      try step(to: 5000)
    }
    #expect(shell.run("EXISTS kept new") == ":2")
  }

  @Test mutating func longKeysExpireInSmallSteps() throws {
    let name = String(repeating: "k", count: 256 << 10)
    for i in 1...4 { _ = shell.run("SET \(name)\(i) v PXAT 2000") }
    #expect(shell.run("@ 2000") == "" && shell.run("DBSIZE") == ":3")
  }

  @Test mutating func defaultRetentionReachesManyStreamsOverSeveralEntries() throws {
    let appends = (1...3000).flatMap { ["XADD s\($0) 1 f v", "XADD s\($0) 2 f v"] }
    _ = try shell.apply(appends.map { .command(Shell.arguments($0)) })
    let changes = (0..<50).map { "XRETENTION SETDEFAULT MAXLEN \($0 % 2 + 1)" }
    let reply = try shell.exec(
      changes + ["XRETENTION SETDEFAULT MAXLEN 1", "XLEN s1", "XLEN s3000"])
    #expect(reply.hasSuffix("+OK :1 :2") && !reply.contains("ERR"))
    #expect(shell.keyspace.nextDeadline == 0)
    shell = try shell.restored()
    for _ in 0..<2 { _ = try shell.apply([]) }
    #expect(shell.keyspace.nextDeadline == nil && shell.run("XLEN s3000") == ":1")
  }

  /// Otherwise one leader with a fast clock would stop expiry until the other clocks caught up.
  @Test mutating func expiryContinuesAfterALeaderWithAFastClock() {
    shell.expect(
      """
      @ 900000
      SET a 1
      -> +OK
      @ 2000
      PEXPIRE a 100
      -> :1
      @ 2100
      GET a
      -> $-1
      """)
  }

  @Test mutating func ageLimitTrimsWithoutWritesToTheStream() throws {
    for line in ["XADD s 500 f v", "XADD s 1000 f v", "XRETENTION SET s MAXAGE 2"] {
      _ = shell.run(line)
    }
    for (time, length) in [(2500, 1), (3000, 0)] {
      #expect(shell.keyspace.nextDeadline == Int64(time))
      shell = try shell.restored()
      shell.time = UInt64(time - 1)
      #expect(shell.run("XLEN s") == ":\(length + 1)")
      shell.time += 1
      #expect(shell.run("XLEN s") == ":\(length)")
    }
    #expect(shell.keyspace.nextDeadline == nil && shell.keyspace.logUsage.firstIndex == nil)
    _ = shell.run("XADD s 18446744073709551615 f v")
    #expect(shell.keyspace.nextDeadline == nil && shell.run("XLEN s") == ":1")
  }

  @Test mutating func ageLimitOutlastsTheCorrectionOfAWrongClock() throws {
    shell.time = 9_000_000
    for line in ["XADD s * f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g a STREAMS s >"] {
      _ = shell.run(line)
    }
    _ = shell.run("XRETENTION SET s MAXAGE 5")
    for second in 1...30 {
      shell = try shell.restored()
      shell.time = UInt64(second * 1000)
      _ = shell.run("XADD s * f v")
      let length = try #require(Int(shell.run("XLEN s").dropFirst()))
      #expect((min(second, 5)...11).contains(length))
      if second == 1 { #expect(shell.run("XCLAIM s g b 60000 9000000-0 JUSTID").hasPrefix("*1")) }
    }
    while let deadline = shell.keyspace.nextDeadline, shell.time < 41_000 {
      shell.time = max(UInt64(deadline), shell.time + 1)
      _ = try shell.apply([])
    }
    #expect(shell.time <= 41_000 && shell.run("XLEN s") == ":0")
  }

  @Test mutating func laterAgeLimitAppliesToAutomaticIDsInTheFuture() throws {
    shell.time = 1000
    for line in ["XADD s 9000000 f v", "XADD s * f v", "XRETENTION SET s MAXAGE 5"] {
      _ = shell.run(line)
    }
    while let deadline = shell.keyspace.nextDeadline, deadline < 9000 {
      shell.time = UInt64(deadline)
      #expect(shell.run("XLEN s") == (deadline < 6000 ? ":2" : ":0"))
    }
    #expect(shell.time == 6000)
  }

  @Test mutating func slowClockThatIsCorrectedInStepsTrimsNothing() {
    _ = shell.run("XRETENTION SET s MKSTREAM MAXAGE 3600")
    for hour: UInt64 in [100, 92, 95, 98, 100] {
      shell.time = hour * 3_600_000
      _ = shell.run("XADD s * f v")
    }
    #expect(shell.run("XLEN s") == ":5")
  }

  @Test mutating func recordWithAReusedIDDoesNotInheritAnAge() {
    for line in ["XADD s 9000000 f v", "XADD s * f v", "XTRIM s MAXLEN 0", "XSETID s 8000000"] {
      _ = shell.run(line)
    }
    shell.time = 20_000
    for line in ["XADD s * f v", "XRETENTION SET s MAXAGE 5"] { _ = shell.run(line) }
    #expect(shell.run("XLEN s") == ":1")
  }

  @Test mutating func policyOfAStreamReplacesTheDefault() {
    for id in 1...4 { for key in ["s", "t"] { _ = shell.run("XADD \(key) \(id) f v") } }
    shell.expect(
      """
      XRETENTION SET s MAXBYTES 30
      -> +OK
      XRETENTION SETDEFAULT MAXLEN 2 MINID 2
      -> +OK
      XRETENTION GET s
      -> *12 $6 maxlen $-1 $5 minid $-1 $6 maxage $-1 $8 maxbytes :30 $6 source $6 stream $5 bytes :30
      XRETENTION GET t
      -> *12 $6 maxlen :2 $5 minid $3 2-0 $6 maxage $-1 $8 maxbytes $-1 $6 source $7 default $5 bytes :20
      XRETENTION RESET s
      -> +OK
      XLEN s
      -> :2
      XADD u 1 f v
      -> $3 1-0
      XLEN u
      -> :0
      FLUSHALL
      -> +OK
      XRETENTION GETDEFAULT
      -> *8 $6 maxlen :2 $5 minid $3 2-0 $6 maxage $-1 $8 maxbytes $-1
      XRETENTION SET s MAXLEN 1
      -> -ERR no such key
      XRETENTION SETDEFAULT MAXAGE 0
      -> -ERR MAXAGE must be between 1 and 1000000000000, but is 0; omit the option for no limit
      XRETENTION SETDEFAULT MKSTREAM
      -> -ERR syntax error
      """)
  }

  /// `k` is a string that expires at 5000, `s` is an empty stream, and `m` is missing.
  @Test(arguments: [
    ("k", "SET k v KEEPTTL", true), ("k", "PERSIST k", true), ("k", "@ 5000", true),
    ("k", "FLUSHALL", true), ("m", "SET m v\nDEL m", true), ("m", "SET m v\nFLUSHALL", true),
    ("m", "SET m v PXAT 1", false), ("k", "SET k v PXAT 1", true),
    ("s", "XADD s MAXLEN 0 1 f v", true),
    ("k", "SET k v NX", false), ("k", "INCR k", false), ("k", "@ 4999", false),
    ("m", "DEL m k", false), ("m", "FLUSHALL", false), ("s", "XGROUP DESTROY s g", false),
    ("s", "XTRIM s MAXLEN 0", false), ("s", "XSETID s 5", true),
    ("s", "XRETENTION SET s MAXLEN 5", true), ("s", "XRETENTION SETDEFAULT MAXLEN 5", false),
  ])
  mutating func watchDetectsChanges(key: String, script: String, isChange: Bool) throws {
    for line in ["SET k v PXAT 5000", "XGROUP CREATE s g 0 MKSTREAM"] { _ = shell.run(line) }
    let options = shell.watch(key)
    for line in script.split(separator: "\n") { _ = shell.run(String(line)) }
    shell = try shell.restored()
    #expect(try shell.exec(["INCR n"], options) == (isChange ? "*-1" : "*1 :1"))
  }

  @Test func watchOfAnExpiredKeyDoesNotDependOnTheOrderOfCreation() throws {
    let outcomes = try [Array(1000..<4000), (1000..<4000).reversed()].map { keys in
      var shell = Shell()
      _ = try shell.apply(keys.map { .command(Shell.arguments("SET \($0) v PXAT 2000")) })
      shell.time = 2000
      _ = try shell.apply([])
      let watches = [1000, 1001, 3998, 3999].map { shell.watch("\($0)") }
      return try watches.map { try shell.exec(["EXISTS k"], $0) }
    }
    #expect(outcomes[0] == outcomes[1] && Set(outcomes[0]).count == 2)
  }

  @Test mutating func watchDetectsTheFlushOfALargeKeyspace() throws {
    _ = try shell.apply((0..<9000).map { .command(Shell.arguments("SET \($0) v")) })
    let options = shell.watch("7")
    _ = shell.run("FLUSHALL")
    shell = try shell.restored()
    #expect(try shell.exec(["INCR n"], options) == "*-1")
  }
}
