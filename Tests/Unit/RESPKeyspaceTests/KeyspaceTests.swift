import RESPKeyspace
import Testing

@Suite struct KeyspaceTests {
  private static func makePopulatedShell() -> Shell {
    var shell = Shell()
    for i in 0..<500 { _ = shell.run("SET key\(i) value\(i)") }
    for i in 1...3000 { _ = shell.run("XADD stream\(i % 3) \(i) n \(i) empty ''") }
    _ = shell.run("XTRIM stream0 MAXLEN 0")
    return shell
  }

  /// A copy of a keyspace must not see later writes, because a snapshot is written from a copy
  /// while the original keeps changing.
  @Test func copyIsUnaffectedByLaterWrites() {
    var shell = Self.makePopulatedShell()
    let copy = shell
    _ = shell.run("SET key1 other")
    _ = shell.run("XADD stream1 * n m")
    _ = shell.run("DEL key2")
    var old = copy
    #expect(old.run("GET key1") == "$6 value1" && old.run("XLEN stream1") == ":1000")
    #expect(old.run("EXISTS key2") == ":1" && shell.run("EXISTS key2") == ":0")
  }

  @Test func snapshotRoundTrips() throws {
    var shell = Self.makePopulatedShell()
    var restored = try shell.restored()
    for line in [
      "DBSIZE", "GET key499", "XRANGE stream1 - +", "XREVRANGE stream2 + -", "XLEN stream0",
      "XADD stream0 3000 n m", "XADD stream0 * n m", "MGET key1 key2 key3",
    ] {
      #expect(restored.run(line) == shell.run(line), "\(line)")
    }
  }
}
