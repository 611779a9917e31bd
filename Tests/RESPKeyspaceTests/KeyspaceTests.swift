// KeyspaceTests: a keyspace as a value, and as bytes.

import LogBuffers
import LogFormat
import RESPKeyspace
import Testing

@Suite struct KeyspaceTests {
  private static func filled() -> Shell {
    var shell = Shell()
    for i in 0..<500 { _ = shell.run("SET key\(i) value\(i)") }
    for i in 1...3000 { _ = shell.run("XADD stream\(i % 3) \(i) n \(i) empty ''") }
    _ = shell.run("XTRIM stream0 MAXLEN 0")
    return shell
  }

  /// What a snapshot is taken of does not change while it is written.
  @Test func aCopyStaysAsItIs() {
    var shell = Self.filled()
    let copy = shell
    _ = shell.run("SET key1 other")
    _ = shell.run("XADD stream1 * n m")
    _ = shell.run("DEL key2")
    var old = copy
    #expect(old.run("GET key1") == "$6 value1" && old.run("XLEN stream1") == ":1000")
    #expect(old.run("EXISTS key2") == ":1" && shell.run("EXISTS key2") == ":0")
  }

  @Test func itsBytesHoldAllOfIt() throws {
    var shell = Self.filled()
    var parts: [Bytes] = []
    shell.keyspace.encode { parts.append($0) }
    #expect(parts.count > 1)
    var other = Shell()
    for part in parts { try other.keyspace.restoreRecord(part.span) }
    for line in [
      "DBSIZE", "GET key499", "XRANGE stream1 - +", "XREVRANGE stream2 + -", "XLEN stream0",
      "XADD stream0 3000 n m", "XADD stream0 * n m", "MGET key1 key2 key3",
    ] {
      #expect(other.run(line) == shell.run(line), "\(line)")
    }
  }

  /// Bytes that are cut or changed are refused, or are another keyspace: nothing traps.
  @Test func damagedBytesDoNoHarm() {
    var parts: [[UInt8]] = []
    Self.filled().keyspace.encode { parts.append($0.array) }
    var random = SplitMix64(seed: 3)
    var refused = 0
    for _ in 0..<300 {
      var damaged = parts[Int(random.next() % UInt64(parts.count))]
      if random.next() % 2 == 0 {
        damaged.removeLast(1 + Int(random.next() % UInt64(damaged.count)))
      } else {
        damaged[Int(random.next() % UInt64(damaged.count))] ^= UInt8(1 << (random.next() % 8))
      }
      var keyspace = Keyspace()
      do throws(FormatError) { try keyspace.restoreRecord(damaged.rawSpan) } catch { refused += 1 }
    }
    #expect(refused > 100)
  }
}
