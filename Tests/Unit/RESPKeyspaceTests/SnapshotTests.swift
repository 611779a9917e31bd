import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests that a replica that restores a snapshot behaves like one that applied every entry.
@Suite struct SnapshotTests {
  private var shell = Shell(keyspace: Keyspace(extentBytes: 16 << 10))
  private var random = SplitMix64(seed: 5)

  /// `%k` is a key, `%s` a stream, `%n` a small number, `%i` a recent ID and `%r` a request number.
  private static let templates = [
    "SET %k %n PX %n00", "APPEND %k %n", "PEXPIRE %s %n000", "PERSIST %s", "DEL %k", "PTTL %k",
    "XADD %s * f %n", "XADD %s * f %n", "XADD %s * f %n", "XADD %s * a b c d", "XDEL %s %i %i",
    "XTRIM %s MAXLEN %n0", "XSETID %s %i ENTRIESADDED %n0", "XGROUP CREATE %s g 0 MKSTREAM",
    "XGROUP CREATE %s g%n $", "XGROUP DESTROY %s g%n", "XGROUP DELCONSUMER %s g %n",
    "XREADGROUP GROUP g %n COUNT %n STREAMS %s >", "XREADGROUP GROUP g %n STREAMS %s 0",
    "XACK %s g %i %i", "XCLAIM %s g %n %n %i FORCE", "XAUTOCLAIM %s g %n %n00 0 COUNT 2",
    "RAFT SESSION 1 %r XREADGROUP GROUP g c STREAMS %s >", "XRETENTION SET %s MAXAGE %n",
    "XRETENTION SET %s MAXBYTES %n00 MINID %i", "XRETENTION RESET %s", "XRETENTION GET %s",
    "XRETENTION SETDEFAULT MAXLEN %n0", "XINFO STREAM %s FULL", "SCAN 0 COUNT 2",
  ]

  private mutating func line(from template: String) -> String {
    let parts = template.split(separator: "%")
    var line = String(parts[0])
    for part in parts.dropFirst() {
      let number = UInt64.random(in: 1...9, using: &random)
      switch part.first {
      case "k": line += "k\(number % 4)"
      case "s": line += "s\(number % 2)"
      case "i": line += "\(shell.time - 20 * number)"
      case "r": line += "\(shell.keyspace.appliedIndex / 60 + 1)"
      default: line += "\(number)"
      }
      line += part.dropFirst()
    }
    return line
  }

  @Test mutating func restoredReplicaStaysEqual() throws {
    _ = shell.run("RAFT SESSION")
    var replica = shell
    for step in 1...3000 {
      shell.time = step % 700 == 0 ? shell.time - 2000 : shell.time + 20
      replica.time = shell.time
      let line = line(from: Self.templates.randomElement(using: &random)!)
      try #require(replica.run(line) == shell.run(line), "\(line)")
      if step % 70 == 0, let payload = shell.planRelocation(bytesMax: 1).first {
        #expect(try replica.relocate(payload) == shell.relocate(payload))
      }
      if step % 10 == 0 { replica = try replica.restored() }
      let (a, b) = (replica.keyspace, shell.keyspace)
      try #require(a.usedBytes == b.usedBytes && a.nextDeadline == b.nextDeadline, "\(line)")
      try #require(a.logUsage.extents.elementsEqual(b.logUsage.extents), "\(line)")
      try #require(a.logUsage.liveBytes == b.logUsage.liveBytes, "\(line)")
    }
    #expect(replica.keyspace.snapshotRecords == shell.keyspace.snapshotRecords)
    _ = shell.run("DEL k0 k1 k2 k3 s0 s1")
    #expect(shell.keyspace.usedBytes == 0 && shell.keyspace.logUsage.liveBytes == 0)
  }

  @Test(arguments: [[1], [2], [4, 2]] as [[UInt8]])
  func recordsOfEarlierFormatsAreRefused(record: [UInt8]) {
    let error = #expect(throws: FormatError.self) { try Keyspace(restoring: [Bytes(record)]) }
    #expect(error?.code == .unsupported)
  }

  /// A corrupt record is either rejected, or yields a keyspace on which every command works.
  @Test mutating func corruptRecordsDoNotTrap() throws {
    for line in [
      "SET k0 v PX 900", "SET k1 v", "DEL k1", "XADD s0 1 f v", "XADD s0 2 f v", "XADD s0 3 f v",
      "XRETENTION SET s0 MAXAGE 9", "XGROUP CREATE s0 g 0 ENTRIESREAD 0", "RAFT SESSION",
      "RAFT SESSION 1 1 XREADGROUP GROUP g c COUNT 2 STREAMS s0 >",
    ] { _ = shell.run(line) }
    let records = shell.keyspace.snapshotRecords
    let lines = Self.templates.map { line(from: $0.replacing("%s", with: "s0")) }
    let transaction = try TimedTransaction(
      time: 2000, requests: lines.map { .command(Shell.arguments($0)) }
    ).committed()
    var (accepted, rejected) = (0, 0)
    for i in records.indices {
      for corrupt in records[i].corruptions {
        var records = records
        records[i] = corrupt
        guard var keyspace = try? Keyspace(restoring: records) else {
          rejected += 1
          continue
        }
        accepted += 1
        _ = keyspace.planRelocation(bytesMax: .max)
        _ = keyspace.apply(
          transaction, at: keyspace.appliedIndex + 1, time: LogTime(milliseconds: 2000)
        ).map(\.reply)
        #expect(try Keyspace(restoring: keyspace.snapshotRecords).usedBytes == keyspace.usedBytes)
      }
    }
    #expect(accepted > 50 && rejected > 200)
  }
}
