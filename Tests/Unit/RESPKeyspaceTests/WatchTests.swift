import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests `WATCH` against what a client can read, over random entries of every kind.
@Suite struct WatchTests {
  private var shell = Shell()
  private var random = SplitMix64(seed: 8)

  private enum Entry: CaseIterable {
    case command, tick, relocation
  }

  /// `%` is a digit.
  private static let templates = [
    "SET k % PX %00", "APPEND k %", "PEXPIRE k %000", "PERSIST k", "DEL k", "FLUSHALL",
    "XADD k MAXLEN 1% * f v", "XDEL k 1%%0", "XTRIM k MAXLEN %", "XSETID k 1%%0 ENTRIESADDED %0",
    "XRETENTION SET k MAXLEN %", "XRETENTION SET k MAXAGE 1", "XRETENTION RESET k",
    "XRETENTION SETDEFAULT MAXAGE 1", "XRETENTION SETDEFAULT MAXBYTES %0",
    "XGROUP CREATE k g 0 MKSTREAM", "XREADGROUP GROUP g c STREAMS k >",
  ]

  /// Everything that can be read about the key, apart from its groups.
  private var value: [Reply] {
    let reads = ["GET k", "PEXPIRETIME k", "XRANGE k - +", "XINFO STREAM k"]
    return shell.keyspace.replies(to: reads.map { .command(Shell.arguments($0)) }).map { reply in
      guard case .map(let fields) = reply else { return shell.loadRecords(of: reply) }
      return .map(Array(fields.prefix { $0.key != .bulk("groups") }))
    }
  }

  private mutating func randomRequest() -> Request {
    // Mostly append, so that records live long enough to reach their age limit.
    let appends = Int.random(in: 0..<20, using: &random) > 0
    let template = appends ? "XADD k * f v" : Self.templates.randomElement(using: &random)!
    let line = template.map { $0 == "%" ? "\(Int.random(in: 1...9, using: &random))" : "\($0)" }
    return .command(Shell.arguments(line.joined()))
  }

  private mutating func apply(_ entry: Entry) throws {
    switch entry {
    case .command: _ = try shell.apply([randomRequest()])
    case .tick: _ = try shell.apply([])
    case .relocation:
      for payload in shell.planRelocation(bytesMax: .max) { try shell.relocate(payload) }
    }
  }

  @Test mutating func everyVisibleChangeAbortsTheTransaction() throws {
    _ = shell.run("XRETENTION SETDEFAULT MAXAGE 1")
    var causes: Set<Entry> = []
    for step in 1...3000 {
      let (before, options) = (value, shell.watch("k"))
      let entry = Entry.allCases.randomElement(using: &random)!
      shell.time += 30
      try apply(entry)
      if step % 7 == 0 { shell = try shell.restored() }
      let isAborted = shell.keyspace.replies(to: [.exec([], options)]) == [.nullArray]
      if value != before {
        try #require(isAborted, "step \(step): \(entry)")
        causes.insert(entry)
      } else if entry == .tick || entry == .relocation {
        try #require(!isAborted, "step \(step): \(entry)")
      }
    }
    #expect(causes == Set(Entry.allCases))
  }
}
