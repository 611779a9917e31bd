import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import TestSupport

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Generates the golden directories that the command-line tools cannot produce.
///
/// These directories cover multiple terms, votes, every entry kind, and a crash in the middle of a
/// disk job. A script records the expected entries and hard state as it submits requests to the
/// engine, so these expectations do not depend on the code that reads the log.
///
/// Do not change the seeds, sizes or request order of a script whose directory is checked in.
final class GoldenScript {
  static let names = ["terms", "voted"]

  /// The value of `RAFTLOG_WRITE_GOLDEN`, or `nil` if no directories should be written.
  static var outputPath: String? {
    guard let value = unsafe getenv("RAFTLOG_WRITE_GOLDEN") else { return nil }
    return unsafe String(cString: value)
  }

  private(set) var fixture: EngineFixture
  private(set) var entries: [Entry] = []
  private(set) var firstIndex: LogIndex = 1
  private(set) var hardState = HardState()
  private var time = LogTime(milliseconds: 1_800_000_000_000)

  init(_ name: String) throws {
    fixture = try Self.open(SimulatedDisk(), session: 1, .none)
    switch name {
    case "terms": try writeTerms()
    case "voted": try writeVoted()
    default: preconditionFailure("no script for golden directory \(name)")
    }
  }

  private static func open(
    _ disk: SimulatedDisk, session: UInt64, _ compression: Compression
  ) throws -> EngineFixture {
    try EngineFixture(on: disk, seed: 0x601D_0000 + 16 * session) {
      // Each segment holds five small batches.
      $0.segmentBytes = 32 << 10
      $0.initialSegmentBytes = 32 << 10
      $0.compression = compression
    }
  }

  // MARK: Requests

  private func append(_ payload: Bytes, kind: EntryKind = .data, term: Term) throws {
    // The clock is set back by an hour in term 8.
    time += term == 8 ? .seconds(-3600) : .milliseconds(7)
    fixture.engine.setTime(fromClock: time)
    let index = try fixture.engine.append(payload.span, kind: kind, term: term).index
    entries.append(Entry(index: index, term: term, time: time, kind: kind, payload: payload))
  }

  private func truncate(after index: LogIndex) throws {
    _ = try fixture.engine.truncate(after: index)
    entries.removeAll { $0.index > index }
  }

  private func compact(through index: LogIndex) throws {
    _ = try fixture.engine.compact(through: index)
    entries.removeAll { $0.index <= index }
    firstIndex = index + 1
  }

  private func save(_ state: HardState) throws {
    _ = try fixture.engine.save(state)
    hardState = state
  }

  private func close() throws {
    _ = try fixture.engine.close()
    try fixture.runUntilIdle()
  }

  private static func text(_ count: Int) -> Bytes {
    let pattern = Array("a term is a vote, and a vote is kept; ".utf8)
    return Bytes((0..<count).map { pattern[$0 % pattern.count] })
  }

  private static func randomBytes(_ count: Int, _ seed: UInt64) -> Bytes {
    var generator = SeededGenerator(seed: seed)
    return Bytes(generator.bytes(count))
  }

  // MARK: Scripts

  /// Writes the `terms` log in two boots, each of which ends with a clean close. The second boot
  /// uses LZ4.
  private func writeTerms() throws {
    try append(Bytes(), kind: .noop, term: 1)
    try fixture.runUntilIdle()
    for i in 2...4 { try append(Bytes("entry \(i)"), term: 1) }
    try fixture.runUntilIdle()
    try save(HardState(term: 2, vote: 1))
    // Change the term twice within one batch.
    try append(Bytes(), kind: .noop, term: 2)
    try append(Bytes("of term 2"), term: 2)
    try append(Bytes("one, two, three"), kind: .configuration, term: 3)
    try append(Bytes("of term 5"), term: 5)
    try fixture.runUntilIdle()
    // Write enough to roll and seal segments.
    for i in 0..<8 {
      try append(Self.randomBytes(3000, UInt64(i)), term: 5)
      try fixture.runUntilIdle()
    }
    // Save a term without a vote, then truncate in the middle of a batch in an earlier segment.
    try save(HardState(term: 6, vote: nil))
    try truncate(after: 7)
    try append(Bytes(), kind: .noop, term: 6)
    try fixture.runUntilIdle()
    // Truncate in the middle of a batch and append the replacement in the same write.
    for i in 0..<3 { try append(Bytes("to be replaced \(i)"), term: 6) }
    try fixture.runUntilIdle()
    try truncate(after: entries.last!.index - 2)
    try append(Bytes("replaced"), term: 7)
    try fixture.runUntilIdle()
    // Advance the clock so that the idle log writes a sync marker.
    try fixture.runUntilIdle(at: .milliseconds(50))
    try close()

    fixture = try Self.open(fixture.disk, session: 2, .lz4)
    try append(Self.text(6000), term: 7)
    try append(Self.text(300), term: 8)
    try fixture.runUntilIdle()
    try append(Self.randomBytes(700, 99), term: 8)
    try fixture.runUntilIdle()
    try append(Self.text(20_000), kind: EntryKind(rawValue: 200), term: 8)
    try fixture.runUntilIdle()
    try compact(through: 5)
    try fixture.runUntilIdle()
    try save(HardState(term: 9, vote: 3))
    try append(Self.text(40), term: 9)
    try fixture.runUntilIdle()
    // End with a truncation that has no replacement entries.
    for i in 1...2 { try append(Bytes("short-lived \(i)"), term: 9) }
    try fixture.runUntilIdle()
    try truncate(after: entries.last!.index - 1)
    try fixture.runUntilIdle()
    try close()
  }

  /// Writes the `voted` log in one boot that ends with a crash. Afterward, the first segment has no
  /// footer, the last batch has no sync marker, and only one of the two vote files has the last
  /// vote.
  private func writeVoted() throws {
    try save(HardState(term: 3, vote: 2))
    try append(Bytes(), kind: .noop, term: 3)
    try fixture.runUntilIdle()
    try append(Self.text(500), term: 3)
    try fixture.runUntilIdle()
    let initialCount = fixture.engine.manifest.segments.count
    var isStalled = false
    while fixture.engine.manifest.segments.count == initialCount {
      try append(Self.randomBytes(2500, UInt64(entries.count)), term: 4)
      try runWithoutSealing(&isStalled)
    }
    try append(Self.text(900), term: 5)
    try append(Bytes("not vouched for"), term: 6)
    try runWithoutSealing(&isStalled)
    try save(HardState(term: 6, vote: 4))
    // Write and sync the first vote file, then stop as if the process had crashed.
    try fixture.run(Array(try fixture.requireWriterJob().steps.prefix(2)), .writer)
  }

  /// Executes all pending jobs, but stalls the background lane at the first job that seals a
  /// segment.
  private func runWithoutSealing(_ isStalled: inout Bool) throws {
    while true {
      if let job = fixture.engine.nextJob(.writer, now: .zero) {
        try fixture.execute(job, .writer)
      } else if !isStalled, let job = fixture.engine.nextJob(.background, now: .zero) {
        if case .write(let name, _, at: _, trailingZeros: _)? = job.steps.first,
          name.hasSuffix(".wal")
        {
          isStalled = true
        } else {
          try fixture.execute(job, .background)
        }
      } else {
        return
      }
    }
  }

  // MARK: Writing

  /// Returns the lines of the `.expected` file.
  func expectedLines() throws -> [String] {
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(fixture.disk, depth: .full))
    var lines = [
      diagnosis.severity.goldenLine,
      (["rows"] + diagnosis.findings.map(\.verdict.rawValue)).joined(separator: " "),
      "first \(firstIndex)", "last \(entries.last?.index ?? firstIndex - 1)", hardState.goldenLine,
    ]
    for file in try files() {
      lines.append("file \(file.name) \(file.bytes.count) \(Hex.string(file.bytes.checksum))")
    }
    lines += entries.map(\.goldenLine)
    return lines + entries.map(\.goldenPayloadLine)
  }

  /// Returns all files except preallocated segments.
  private func files() throws -> [(name: String, bytes: Bytes)] {
    try fixture.disk.list().filter { !$0.name.hasPrefix("spare") }.map { file in
      (file.name, try fixture.disk.open(file.name, .read).contents())
    }
  }

  /// Writes the directory and its `.expected` file. Throws instead of overwriting an existing file.
  func write(_ name: String, to path: String) throws {
    let text = Bytes(try expectedLines().joined(separator: "\n") + "\n")
    let parent = try POSIXDirectory(path: path, create: true)
    try parent.open("\(name).expected", .create).write(text, at: 0)
    let directory = try POSIXDirectory(path: "\(path)/\(name)", create: true)
    for file in try files() { try directory.open(file.name, .create).write(file.bytes, at: 0) }
  }
}
