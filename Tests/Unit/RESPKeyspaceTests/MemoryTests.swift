import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests the memory accounting of the keyspace, and the bounds on replies and snapshot records.
@Suite struct MemoryTests {
  private func command(_ line: String, valueBytes: Int? = nil) -> Request {
    .command(Shell.arguments(line) + (valueBytes.map { [[UInt8](repeating: 7, count: $0)] } ?? []))
  }

  @discardableResult
  private func run(_ requests: [Request], on keyspace: inout Keyspace) throws -> [Reply] {
    try keyspace.apply(TimedTransaction(time: 1, requests: requests)).map(\.reply)
  }

  private func restoredCopy(of keyspace: Keyspace) throws -> Keyspace {
    try Keyspace(restoring: keyspace.snapshotRecords)
  }

  @Test func usedBytesDependOnlyOnTheContents() throws {
    var (shell, random) = (Shell(), SplitMix64(seed: 1))
    for i in 0..<2000 {
      let (key, value) = (random.next() % 6, String(repeating: "v", count: 1 + i % 9))
      let lines = [
        "SET \(key) \(value)", "APPEND \(key) \(value)", "INCR \(key)", "DEL \(key)",
        "MSET \(key) 1 \(key) 22", "XADD \(key) * f \(value)", "XADD s * f \(value)",
        "XADD s MAXLEN 300 * a b c d", "XTRIM \(key) MAXLEN 1",
      ]
      _ = shell.run(lines[Int(random.next() % UInt64(lines.count))])
    }
    #expect(shell.keyspace.usedBytes > 300 * 5)
    #expect(try restoredCopy(of: shell.keyspace).usedBytes == shell.keyspace.usedBytes)
    _ = shell.run("DEL 0 1 2 3 4 5 s")
    #expect(shell.keyspace.usedBytes == 0)
  }

  @Test func canGrowMatchesTheDenyoomFlag() throws {
    let lines = [
      "set k v", "getset k v", "setnx k v", "mset k v", "del k", "unlink k", "incr k", "decr k",
      "incrby k 1", "decrby k 1", "append k v", "flushall", "flushdb", "xadd k * f v",
      "xtrim k MAXLEN 0", "setex k 1 v", "psetex k 1 v", "getex k", "getdel k", "delifeq k v",
      "expire k 1", "pexpire k 1", "expireat k 1", "pexpireat k 1", "persist k", "xdel k 1",
      "xsetid k 1", "xack k g 1", "xreadgroup GROUP g c STREAMS k >", "xclaim k g c 0 1",
      "xautoclaim k g c 0 0",
    ]
    let deliveries = ["xreadgroup", "xclaim", "xautoclaim"]
    for signature in CommandSignature.all where signature.flags.contains("write") {
      let line = try #require(lines.first { ($0 + " ").hasPrefix(signature.name + " ") })
      guard case .write(let write) = try Command(Shell.arguments(line)) else {
        throw CommandError("\(line) is not a write")
      }
      #expect(write.isPoll == deliveries.contains(signature.name), "\(line)")
      #expect(write.canGrow == signature.flags.contains("denyoom"), "\(line)")
      let wrapped = try Command(Shell.arguments("RAFT SESSION 1 1 " + line))
      #expect(wrapped.canGrow == write.canGrow, "\(line)")
    }
  }

  /// A replica that restored a snapshot drops the same replies as one that applied every entry.
  @Test func sessionRepliesAreBoundedAndNeverExecutedTwice() throws {
    let (count, valueBytes) = (40, 1_000_000)
    var keyspace = Keyspace()
    try run([command("SET k", valueBytes: valueBytes)], on: &keyspace)
    var replica = keyspace
    let requests = (1...count).map { command("RAFT SESSION \($0) 1 SET k x NX GET") }
    for (i, request) in requests.enumerated() {
      try run([command("RAFT SESSION"), request], on: &keyspace)
      try run([command("RAFT SESSION"), request], on: &replica)
      if i == 25 { replica = try restoredCopy(of: replica) }
    }
    #expect(keyspace.snapshotRecords == replica.snapshotRecords)
    #expect(keyspace.snapshotRecords.reduce(0) { $0 + $1.count } < 18 << 20)
    try run([command("DEL k")], on: &keyspace)
    let replies = try run(requests, on: &keyspace)
    #expect(Shell.text(replies[0]).hasPrefix("-REPLYDROPPED request 1 was executed"))
    #expect(replies[count - 1].estimatedSize > valueBytes)
    #expect(keyspace.count == 0, "a second execution would have set the key")
  }

  @Test(arguments: ["GET k", "MGET k", "SET k x NX GET", "SET k x IFEQ no GET", "GETEX k"])
  func repliesOfATransactionKeepFewCopiesOfAValue(_ read: String) throws {
    var (keyspace, replica) = (Keyspace(replyBytesMax: 100_000), Keyspace())
    let requests =
      [command("SET k", valueBytes: 30_000)]
      + (0..<100).flatMap { _ in [command(read), command("APPEND k y")] }
    let replies = try run(requests, on: &keyspace)
    #expect(replies.count { $0.estimatedSize > 30_000 } == 4)
    #expect(replies.last == .integer(30_100))
    try run(requests, on: &replica)
    #expect(keyspace.snapshotRecords == replica.snapshotRecords)
  }

  @Test func snapshotEstimateCoversSmallCachedReplies() throws {
    var keyspace = Keyspace()
    try run([command("SET k", valueBytes: 200)], on: &keyspace)
    for i in 1...100 {
      try run([command("RAFT SESSION"), command("RAFT SESSION \(i) 1 GETEX k")], on: &keyspace)
    }
    #expect(keyspace.snapshotRecords.reduce(0) { $0 + $1.count } <= keyspace.snapshotBytesEstimate)
  }

  @Test func elementsOfACachedReplyCountWithTheirMemory() throws {
    var table = SessionTable<Reply>()
    table.record(1, in: table.open(), reply: .array(Array(repeating: .bulk("v"), count: 1000)))
    #expect(table.largeReplyBytes > 1000 * (MemoryLayout<Reply>.stride + 48))
  }

  @Test func oneEntryCachesALimitedAmountOfReplies() throws {
    var keyspace = Keyspace()
    let requests = (1...100).map { command("RAFT SESSION 1 \($0) GETEX k") }
    try run([command("RAFT SESSION"), command("SET k", valueBytes: 1_000_000)], on: &keyspace)
    try run(requests, on: &keyspace)
    let next = command("RAFT SESSION 1 101 GETEX k")
    let replies = try run([requests[99], next, next], on: &keyspace)
    #expect(replies.map { $0.estimatedSize > 1_000_000 } == [false, true, true])
  }

  @Test func readsWithShortRepliesPayForTheirWork() throws {
    var keyspace = Keyspace(replyBytesMax: 100_000)
    let consumers = (0..<1000).map { "XGROUP CREATECONSUMER s g \($0)" }
    let setup = ["XADD s 1 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"]
    try run((setup + consumers).map { command($0) }, on: &keyspace)
    var text = ""
    keyspace.execute([.exec(Array(repeating: Shell.arguments("XPENDING s g"), count: 10))]) {
      text = Shell.text($0)
    }
    #expect(text.hasPrefix("*10 *4") && text.hasSuffix("pipeline or transaction"))
  }

  @Test func detachedRepliesRetainOnlyTheValuesThatTheyRead() throws {
    var keyspace = Keyspace()
    let requests =
      [command("SET a", valueBytes: 50_000), command("SET b", valueBytes: 50_000)]
      + ["GET a", "MGET a a c", "STRLEN b", "DBSIZE", "XRANGE s - +"].map { command($0) }
    let pending = try keyspace.apply(TimedTransaction(time: 1, requests: requests))
    let detached = pending.map(\.detached)
    #expect(detached.map(\.reply) == pending.map(\.reply))
    #expect((50_000..<52_000).contains(PendingReply.retainedBytes(of: detached)))
    for case .deferred(_, let subset) in detached { #expect(subset.usedBytes < 51_000) }
  }

  @Test func streamRecordsTakeNoMemoryInTheKeyspaceOrInReplies() throws {
    var keyspace = Keyspace()
    let appends = Array(repeating: command("XADD s * f", valueBytes: 10_000), count: 10)
    let reads = ["XRANGE s - + COUNT 1", "XREAD COUNT 1 STREAMS s 0"].map { command($0) }
    let pending = try keyspace.apply(TimedTransaction(time: 1, requests: appends + reads))
    #expect(PendingReply.retainedBytes(of: pending.map(\.detached)) < 1000)
    #expect(keyspace.usedBytes < 1000)
  }

  @Test func flushOfLargeKeyspaceLeavesCopiesIntact() throws {
    var keyspace = Keyspace()
    try run((0..<100_000).map { command("SET \($0) v") }, on: &keyspace)
    let copy = keyspace
    try run([command("FLUSHALL"), command("SET 0 w")], on: &keyspace)
    #expect(keyspace.count == 1 && keyspace.usedBytes < 300)
    #expect(copy.count == 100_000 && copy.replies(to: [command("GET 0")]) == [.bulk("v")])
  }

  @Test func largeValuesAreSplitAcrossSnapshotRecords() throws {
    var keyspace = Keyspace()
    for line in Array(repeating: "APPEND k", count: 3) + Array(repeating: "XADD s * f", count: 3) {
      try run([command(line, valueBytes: 3 << 20), command("APPEND k y")], on: &keyspace)
    }
    var records = keyspace.snapshotRecords[...]
    #expect(records.allSatisfy { $0.count < 5 << 20 })
    let summary = try KeyspaceSummary { records.popFirst() }
    #expect(summary.keyCount == 2)
    let reads = [command("GET k"), command("XLEN s")]
    let isEqual = try restoredCopy(of: keyspace).replies(to: reads) == keyspace.replies(to: reads)
    #expect(isEqual)
  }

  /// `raftlog restore` appends a command of the server if it finds a keyspace.
  @Test func emptySnapshotOfAnApplicationIsNotAKeyspace() {
    #expect(throws: (any Error).self) { try KeyspaceSummary { nil } }
  }
}

extension Command {
  /// Whether the command can add data. See `WriteCommand.canGrow`.
  fileprivate var canGrow: Bool {
    if case .write(let write) = self { write.canGrow } else { false }
  }
}
