import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests the behavior of consumer groups that depends on time or that Redis does not have. The
/// differential integration test covers the rest.
@Suite struct GroupTests {
  private var shell = Shell()

  init() {
    for i in 1...3 { _ = shell.run("XADD s \(i) n \(i)") }
    _ = shell.run("XGROUP CREATE s g 0")
  }

  @Test mutating func recordStaysPendingUntilAcknowledged() {
    shell.expect(
      """
      XREADGROUP GROUP g a COUNT 2 STREAMS s >
      -> *1 *2 $1 s *2 *2 $3 1-0 *2 $1 n $1 1 *2 $3 2-0 *2 $1 n $1 2
      XREADGROUP GROUP g b NOACK STREAMS s >
      -> *1 *2 $1 s *1 *2 $3 3-0 *2 $1 n $1 3
      XREADGROUP GROUP g b STREAMS s >
      -> *-1
      XDEL s 1
      -> :1
      @ 1500
      XREADGROUP GROUP g a STREAMS s 0
      -> *1 *2 $1 s *2 *2 $3 1-0 *-1 *2 $3 2-0 *2 $1 n $1 2
      XPENDING s g - + 10
      -> *2 *4 $3 1-0 $1 a :500 :1 *4 $3 2-0 $1 a :0 :2
      XINFO CONSUMERS s g
      -> *2 *6 $4 name $1 a $7 pending :2 $4 idle :0 *6 $4 name $1 b $7 pending :0 $4 idle :500
      XACK s g 1 1 3
      -> :1
      XGROUP DELCONSUMER s g a
      -> :1
      XPENDING s g
      -> *4 :0 $-1 $-1 *-1
      """)
  }

  @Test mutating func claimsWaitForTheIdleTime() {
    _ = shell.run("XREADGROUP GROUP g a STREAMS s >")
    shell.expect(
      """
      @ 1099
      XCLAIM s g b 100 1 JUSTID
      -> *0
      XAUTOCLAIM s g b 100 0 JUSTID
      -> *3 $3 0-0 *0 *0
      @ 1100
      XCLAIM s g b 100 1 1
      -> *1 *2 $3 1-0 *2 $1 n $1 1
      XAUTOCLAIM s g c 100 0 COUNT 1 JUSTID
      -> *3 $3 3-0 *1 $3 2-0 *0
      XPENDING s g - + 10
      -> *3 *4 $3 1-0 $1 b :0 :2 *4 $3 2-0 $1 c :0 :1 *4 $3 3-0 $1 a :100 :1
      XPENDING s g IDLE 100 - + 10
      -> *1 *4 $3 3-0 $1 a :100 :1
      """)
  }

  /// A poll that skips the log must have the reply that it would have had in the log.
  @Test(arguments: [
    ("XREADGROUP GROUP g new STREAMS s >", true), ("XREADGROUP GROUP g a STREAMS s 3", true),
    ("XREADGROUP GROUP none a STREAMS s >", true), ("XCLAIM s g b 1 1", true),
    ("XCLAIM s g b 0 9 FORCE", true), ("XAUTOCLAIM s g b 1 3", true),
    ("XREADGROUP GROUP g a STREAMS s 0", false), ("XREADGROUP GROUP g new STREAMS s 0", false),
    ("XREADGROUP GROUP h a NOACK STREAMS s >", false), ("XCLAIM s g a 0 1 JUSTID", false),
    ("XCLAIM s g b 1 2", false), ("XCLAIM s g b 1 1 LASTID 9", false),
    ("XAUTOCLAIM s g b 1 0", false), ("XREADGROUP GROUP g a STREAMS s 1", false),
  ])
  mutating func onlyAPollWithoutEffectSkipsTheLog(_ line: String, skips: Bool) throws {
    for line in ["XREADGROUP GROUP g a STREAMS s >", "XDEL s 2", "XGROUP CREATE s h 0"] {
      _ = shell.run(line)
    }
    guard case .write(let write) = try Command(Shell.arguments(line)) else {
      Issue.record("not a write")
      return
    }
    var reply: String?
    if case .reply(let found) = shell.keyspace.poll(.write(write)) {
      reply = Shell.text(shell.loadRecords(of: found))
    }
    let before = shell.run("XINFO STREAM s FULL")
    let applied = shell.run(line)
    #expect(reply == (skips ? applied : nil))
    if skips { #expect(shell.run("XINFO STREAM s FULL") == before) }
  }

  /// Only `XDEL` can make the lag unknown, and nothing can make it wrong.
  @Test(arguments: [false, true]) mutating func lagCountsTheDeliverableRecords(deletes: Bool) throws
  {
    var random = SplitMix64(seed: 3)
    for id in 4...1000 {
      let n = Int.random(in: 1...9, using: &random)
      let lines = [
        "XADD s \(id) f v", "XADD s \(id) f v", "XADD s \(id) f v", "XADD s MAXLEN \(n) \(id) f v",
        "XTRIM s MINID \(id + n)", "XRETENTION SET s MAXLEN \(n)", "XRETENTION RESET s",
        "XREADGROUP GROUP g a COUNT \(n % 2 + 1) STREAMS s >",
        deletes ? "XDEL s \(max(id - n, 1))" : "XLEN s",
      ]
      _ = shell.run(lines.randomElement(using: &random)!)
      var copy = shell
      _ = copy.run("XREADGROUP GROUP g counter STREAMS s >")
      let deliverable = copy.run("XGROUP DELCONSUMER s g counter")
      for (info, expected) in [
        (shell.run("XINFO GROUPS s"), deliverable), (copy.run("XINFO GROUPS s"), ":0"),
      ] {
        try #require(info.hasSuffix("lag \(expected)") || deletes && info.hasSuffix("lag $-1"))
      }
    }
  }

  @Test mutating func lagIsUnknownIfTheCountersContradictEachOther() {
    for line in ["XREADGROUP GROUP g a STREAMS s >", "XTRIM s MAXLEN 1"] { _ = shell.run(line) }
    #expect(shell.run("XSETID s 3 ENTRIESADDED 1") == "+OK")
    #expect(shell.run("XINFO GROUPS s").hasSuffix("lag $-1"))
  }

  @Test mutating func lastIDCannotBeSetBelowADeletedRecord() {
    _ = shell.run("XDEL s 3")
    #expect(shell.run("XSETID s 2").contains("max_deleted_entry_id"))
    #expect(shell.run("XADD s 3 f v").hasPrefix("-ERR"))
  }

  @Test mutating func oneRequestDeliversABoundedNumberOfRecords() throws {
    let append = Request.command(Shell.arguments("XADD s * f v"))
    _ = try shell.apply(Array(repeating: append, count: Keyspace.deliveriesMax))
    let read = Shell.arguments("XREADGROUP GROUP g a STREAMS s >")
    _ = try shell.apply([.exec([read, read])])
    #expect(shell.run("XPENDING s g").hasPrefix("*4 :\(Keyspace.deliveriesMax + 1) "))
    #expect(shell.run("XREADGROUP GROUP g a STREAMS s >").hasPrefix("*1 *2 $1 s *2 "))
  }

  @Test mutating func sessionRepeatsAnAbortedOrExecutedTransaction() throws {
    _ = shell.run("RAFT SESSION")
    var options = shell.watch("n")
    options.session = RequestNumber(session: 1, number: 1)
    let lines = ["XREADGROUP GROUP g a COUNT 1 STREAMS s >", "INCR n"]
    for _ in 0..<2 {
      #expect(try shell.exec(lines, options) == "*2 *1 *2 $1 s *1 *2 $3 1-0 *2 $1 n $1 1 :1")
      shell = try shell.restored()
    }
    _ = shell.run("XDEL s 1")
    #expect(try shell.exec(lines, options) == "*2 *1 *2 $1 s *1 *2 $3 1-0 *-1 :1")
    options.session = RequestNumber(session: 1, number: 2)
    #expect(try shell.exec(lines, options) == "*-1")
    options.watches = []
    #expect(try shell.exec(lines, options) == "*-1")
    #expect(shell.run("GET n") == "$1 1")
  }
}
