import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests the index that maps records to their locations in the log, and the relocation of records.
@Suite struct RecordIndexTests {
  private var shell = Shell(keyspace: Keyspace(extentBytes: 16 << 10))

  /// A stream and the array that it must equal.
  private struct Model {
    var shell: Shell
    var random: SplitMix64
    var records: [(id: StreamID, value: String)] = []
    var lastID = StreamID.min
    /// Relocation entries that have been planned but not applied.
    var relocations: [Bytes] = []

    mutating func number(below limit: Int) -> Int { Int.random(in: 0..<limit, using: &random) }

    /// Returns the ID of a record, or one next to it.
    mutating func someID() -> StreamID {
      let id = records.randomElement(using: &random)?.id ?? lastID
      return StreamID(id.milliseconds, id.sequence ^ (number(below: 4) == 0 ? 1 : 0))
    }

    /// Appends records in one entry. The gaps between IDs cover all lengths of their encoding.
    mutating func append(count: Int) throws {
      var requests: [Request] = []
      for _ in 0..<count {
        let gap = 1 + random.next() >> (16 + number(below: 48))
        lastID =
          number(below: 2) == 0
          ? StreamID(lastID.milliseconds, lastID.sequence + gap)
          : StreamID(lastID.milliseconds + gap, random.next() >> (1 + number(below: 63)))
        let value = "\(random.next())" + String(repeating: "v", count: number(below: 200))
        records.append((lastID, value))
        requests.append(.command(Shell.arguments("XADD s \(lastID) f \(value)")))
      }
      _ = try shell.apply(requests)
    }

    mutating func step() throws {
      switch number(below: 20) {
      case 0..<7: try append(count: [1, 1, 3, 40][number(below: 4)])
      case 7..<10:
        let id = someID()
        #expect(shell.run("XDEL s \(id)") == ":\(records.count { $0.id == id })")
        records.removeAll { $0.id == id }
      case 10:
        let length = records.count > 600 ? number(below: 400) : max(records.count - 5, 0)
        #expect(shell.run("XTRIM s MAXLEN \(length)") == ":\(records.count - length)")
        records = records.suffix(length)
      case 11 where records.count > 3:
        // Reuse an ID with another value, which a pending relocation must not overwrite.
        let (id, value) = records.removeLast()
        _ = shell.run("XDEL s \(id)")
        #expect(shell.run("XSETID s \(lastID) MAXDELETEDID 0-1") == "+OK")
        #expect(shell.run("XSETID s \(records[records.count - 1].id)") == "+OK")
        _ = shell.run("XADD s \(id) f \(value)+")
        records.append((id, value + "+"))
        lastID = id
      case 12, 13:
        let bytesMax = [1, 30_000, .max][number(below: 3)]
        relocations += shell.planRelocation(bytesMax: bytesMax, entryBytes: 20_000)
      case 14..<19 where !relocations.isEmpty:
        try shell.relocate(relocations.remove(at: number(below: relocations.count)))
      case 19: shell = try shell.restored()
      default: break
      }
      shell.compactLog()
    }

    mutating func checkRange(_ range: ClosedRange<StreamID>, count: Int) {
      func text(_ records: some Collection<(id: StreamID, value: String)>) -> String {
        let fields = { Reply.array([.bulk("f"), .bulk($0 as String)]) }
        return Shell.text(.array(records.map { .array([.bulk("\($0.id)"), fields($0.value)]) }))
      }
      let (low, high) = (range.lowerBound, range.upperBound)
      let expected = records.filter { range.contains($0.id) }
      #expect(shell.run("XRANGE s \(low) \(high) COUNT \(count)") == text(expected.prefix(count)))
      #expect(
        shell.run("XREVRANGE s \(high) \(low) COUNT \(count)")
          == text(expected.reversed().prefix(count)))
      _ = shell.run("XGROUP SETID s g \(low)")
      #expect(
        shell.keyspace.undeliveredCount(limit: count) == min(records.count { $0.id > low }, count))
    }
  }

  @Test mutating func summaryMergesOnlySmallExtents() {
    for _ in 0..<36_000 { _ = shell.run("XADD s * f v") }
    let value = String(repeating: "x", count: 1 << 20)
    for _ in 0..<12 { _ = shell.run("XADD s * f \(value)") }
    let usage = shell.keyspace.logUsage
    #expect(usage.extents.count > 4096 && usage.summary.count < 4096)
    #expect(usage.summary.reduce(0) { $0 + $1.bytes } == usage.liveBytes)
    #expect(usage.summary.map(\.bytes).max() == usage.extents.map(\.liveBytes).max())
  }

  @Test(arguments: [1, 2] as [UInt64])
  func streamMatchesAnArray(seed: UInt64) throws {
    var model = Model(shell: shell, random: SplitMix64(seed: seed))
    _ = model.shell.run("XGROUP CREATE s g 0 MKSTREAM")
    var lengthMax = 0
    for step in 1...600 {
      try model.step()
      lengthMax = max(lengthMax, model.records.count)
      let usage = model.shell.keyspace.logUsage
      let bytes = model.records.reduce(0) { $0 + "sf".count + $1.value.utf8.count + 8 + 24 }
      #expect(usage.liveBytes == bytes && usage.extents.reduce(0) { $0 + $1.liveBytes } == bytes)
      guard step % 20 == 0 else { continue }
      let bounds = [model.someID(), model.someID()].sorted()
      model.checkRange(bounds[0]...bounds[1], count: 1 + model.number(below: 300))
      if step % 100 == 0 { model.checkRange(.min ... .max, count: 1_000_000) }
    }
    #expect(lengthMax > 512, "the stream must span several chunks")
  }

  @Test mutating func relocationOfAnOldRecordReleasesTheStartOfTheLog() throws {
    _ = shell.run("XADD old 1 f v")
    for i in 1...100 { _ = shell.run("XADD busy MAXLEN 1 \(i) f v") }
    #expect(shell.keyspace.logUsage.firstIndex == 1)
    let payloads = shell.planRelocation(bytesMax: 1)
    #expect(try payloads.map { try shell.relocate($0) } == [1])
    #expect(try shell.relocate(payloads[0]) == 0, "a duplicate must not move the record again")
    shell.compactLog()
    #expect(shell.log.count < 12)
    #expect(shell.run("XRANGE old - +") == "*1 *2 $3 1-0 *2 $1 f $1 v")
    _ = shell.run("DEL old busy")
    #expect(shell.keyspace.logUsage.firstIndex == nil && shell.planRelocation(bytesMax: 1).isEmpty)
  }

  @Test(arguments: ["DEL s", "FLUSHALL", "PEXPIRE s 0", "XTRIM s MAXLEN 0"])
  mutating func relocationDoesNotOverwriteARecordWithAReusedID(removal: String) throws {
    for id in 1...2 { _ = shell.run("XADD s \(id) f old") }
    let payload = shell.planRelocation(bytesMax: .max)[0]
    for line in [removal, "XSETID s 0", "XADD s 1 f new"] { _ = shell.run(line) }
    #expect(try shell.relocate(payload) == 0)
    #expect(shell.run("XRANGE s - +") == "*1 *2 $3 1-0 *2 $1 f $3 new")
    _ = shell.run("SET s text")
    #expect(try shell.relocate(payload) == 0)
  }

  @Test mutating func relocationIsInvisibleToWatchAndSessions() throws {
    for line in ["XADD s 1 f v", "XGROUP CREATE s g 0", "RAFT SESSION"] { _ = shell.run(line) }
    let request = "RAFT SESSION 1 1 XREADGROUP GROUP g c STREAMS s >"
    let (reply, watch) = (shell.run(request), shell.watch("s"))
    shell = try shell.restored()
    for _ in 0..<20 { _ = shell.run("SET k v") }
    #expect(try shell.relocate(shell.planRelocation(bytesMax: .max)[0]) == 1)
    shell.compactLog()
    #expect(shell.log[1] == nil && shell.run(request) == reply)
    #expect(try shell.exec(["XLEN s"], watch) == "*1 :1")
  }

  /// Appends records whose sizes compress worse than their transactions do.
  private mutating func appendVariedRecords() throws {
    var random = SplitMix64(seed: 1)
    let lines = (0..<600).map { _ in
      (0..<5).reduce("XADD s *") {
        "\($0) field\($1) \("value".prefix(Int.random(in: 1...4, using: &random)))"
      }
    }
    _ = shell.run("RAFT SESSION")
    _ = try shell.exec(lines[..<300] + ["SET k v", "XADD k * f failed"])
    _ = shell.run("RAFT SESSION 1 1 XADD t MAXLEN 5 * f v")
    _ = try shell.apply(lines[300...].map { .command(Shell.arguments($0)) })
  }

  @Test(arguments: [false, true]) mutating func copiesMoveTheLiveRecordsAndDoNotNest(
    isPackedFirst: Bool
  ) throws {
    try appendVariedRecords()
    if isPackedFirst { try shell.relocate(shell.planRelocation(bytesMax: .max)[0]) }
    var sizes = Set<Int>()
    for deleted in 1...3 {
      let payload = shell.planRelocation(bytesMax: .max, mayCopy: true)[0]
      let packed = shell.planRelocation(bytesMax: .max)[0]
      #expect(LZ4.size(of: payload) <= LZ4.size(of: packed))
      #expect(isPackedFirst || payload != packed)
      _ = shell.run("XTRIM s MAXLEN \(600 - deleted)")
      let expected = ["s", "t"].map { shell.run("XRANGE \($0) - +") }
      #expect(try shell.relocate(payload) == 601 - deleted)
      shell.compactLog()
      #expect(["s", "t"].map { shell.run("XRANGE \($0) - +") } == expected)
      sizes.insert(payload.count)
    }
    #expect(isPackedFirst || sizes.count == 1)
  }

  @Test mutating func corruptRelocationEntriesDoNotTrap() throws {
    for line in ["XADD s 1 f v", "XADD s 2 f v", "XADD t 1 f v"] { _ = shell.run(line) }
    let outcomes = shell.planRelocation(bytesMax: .max)[0].corruptions.map { payload in
      var copy = shell
      return try? copy.relocate(payload)
    }
    #expect(Set(outcomes).isSuperset(of: [nil, 1, 2, 3]))
  }
}

extension Keyspace {
  /// The number of records that group `g` of stream `s` has not delivered.
  fileprivate func undeliveredCount(limit: Int) -> Int? {
    let command = try? Command(Shell.arguments("XREADGROUP GROUP g c STREAMS s >"))
    guard case .write(.readGroup(let read))? = command else { return nil }
    return undeliveredCount(in: read.sources[0].key, group: read.consumer!.group, limit: limit)
  }
}
