import LogBuffers
import LogFormat
import RESPKeyspace
import Testing

/// Mixes commands, retention, clock steps and relocations. A trap here would stop every replica.
@Suite struct CombinationTests {
  /// `K` stands for a key, `I` for a recent ID and `N` for a small number.
  private static let templates = [
    "XADD K * f v", "XADD K MAXLEN N * f v", "XADD K I f v", "XDEL K I I I", "XTRIM K MAXLEN N",
    "XTRIM K MINID I", "XSETID K I", "DEL K", "SET K v PX N", "EXPIRE K N", "PERSIST K", "FLUSHALL",
    "XRETENTION SET K MKSTREAM MAXAGE 1", "XRETENTION SET K MAXBYTES N", "XRETENTION RESET K",
    "XRETENTION SETDEFAULT MAXAGE 1", "XRETENTION SETDEFAULT MAXLEN N",
    "XGROUP CREATE K g 0 MKSTREAM", "XGROUP SETID K g I", "XGROUP DELCONSUMER K g N",
    "XREADGROUP GROUP g N COUNT N STREAMS K >", "XREADGROUP GROUP g N STREAMS K 0", "XACK K g I I",
    "XCLAIM K g N 0 I I FORCE", "XAUTOCLAIM K g N 0 0 COUNT N", "XINFO STREAM K FULL",
    "XRANGE K - + COUNT N", "XREVRANGE K + - COUNT N",
  ]

  @Test(arguments: 1...20 as ClosedRange<UInt64>)
  func restoredReplicaMatchesTheOriginal(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    func pick<T>(_ values: some Collection<T>) -> T { values.randomElement(using: &random)! }
    let templates = Self.templates.filter { _ in pick([true, false]) }
    let keys = ["s", "t", "u"].prefix(pick(1...3))
    var (time, appendTime, relocations) = (UInt64(1_000_000), UInt64(0), [Bytes]())
    var replicas = Array(repeating: Shell(keyspace: Keyspace(extentBytes: 8192)), count: 2)

    func apply(_ lines: [String]) throws {
      let requests = lines.map { Request.command(Shell.arguments($0)) }
      for i in 0...1 { replicas[i].time = time }
      let replies = try (0...1).map { try replicas[$0].apply(requests) }
      try #require(replies[0] == replies[1], "\(lines)")
    }
    func fill(_ template: String) -> String {
      template.split(separator: " ").map {
        switch $0 {
        case "K": pick(keys)
        case "I": "\(appendTime)-\(pick(1...20))"
        case "N": "\(pick(1...5))"
        default: String($0)
        }
      }.joined(separator: " ")
    }

    for _ in 0..<200 {
      switch pick(0..<12) {
      case 0:
        // Equal records with irregular gaps compress best in a copy.
        appendTime = time
        let (key, deleted) = (pick(keys), (0..<150).map { _ in "\(time)-\(pick(0..<300))" })
        try apply(Array(repeating: "XADD \(key) * f v", count: 300))
        try apply(["XDEL \(key) " + deleted.joined(separator: " ")])
      case 1, 2:
        time = pick([time + 1, time + 130, time + 1000, appendTime + 1000, max(time, 3000) - 3000])
        try apply([])
      case 3...5:
        relocations += replicas[0].planRelocation(
          bytesMax: pick([1, .max]), mayCopy: pick(0..<4) > 0)
        while pick(0..<4) > 0, let payload = relocations.popLast() {
          let counts = try (0...1).map { try replicas[$0].relocate(payload) }
          try #require(counts[0] == counts[1])
        }
      case 6: replicas[1] = try replicas[1].restored()
      default: try apply((1...pick(1...3)).map { _ in fill(pick(templates)) })
      }
      for i in 0...1 { replicas[i].compactLog() }
    }
    try apply(keys.map { "XRANGE \($0) - +" })
    #expect(replicas[0].keyspace.snapshotRecords == replicas[1].keyspace.snapshotRecords)
  }
}
