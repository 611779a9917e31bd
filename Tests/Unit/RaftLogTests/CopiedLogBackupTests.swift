import LogArchive
import LogBuffers
import LogFormat
import LogStorage
import RaftLog
import SimulatedIO
import SimulatedStorage
import Testing

/// Changes, copies and rolls back a standalone log at random, and backs up all copies to one archive.
@Suite struct CopiedLogBackupTests {
  @Test(arguments: 1...150 as ClosedRange<UInt64>)
  func completeBackupRestoresTheLogItself(seed: UInt64) async throws {
    var run = CopiedLog(seed: seed)
    for _ in 0..<12 { try await run.step() }
    // The remedies in the errors must lead to a complete backup.
    var errors: [ArchiveError] = []
    while errors.count < 6, let error = try await run.backUp() {
      errors.append(error)
      try await run.applyRemedy(for: error)
    }
    #expect(errors.count < 6, "\(errors)")
  }
}

private struct CopiedLog {
  private let archive = Archive(store: SimulatedArchiveStore())
  private var random: SplitMix64
  private var disk = SimulatedDisk().state
  private var copies: [DiskState] = []
  private var abandoned: [ArchiveHistory] = []

  init(seed: UInt64) { random = SplitMix64(seed: seed) }

  private mutating func open(_ state: DiskState) throws -> (SegmentedLog, SharedDisk) {
    var options = LogOptions()
    (options.engine.manifestPreallocationBytes, options.engine.reserveBytes) = (1 << 10, 0)
    (options.engine.initialSegmentBytes, options.engine.zeroFillBytes) = (64 << 10, 0)
    let shared = SharedDisk()
    shared.withDisk { $0.state = state }
    return (try SegmentedLog.open(shared, options: options, seed: random.next()), shared)
  }

  private mutating func change(_ body: (SegmentedLog, inout SplitMix64) async throws -> Void)
    async throws
  {
    let (log, shared) = try open(disk)
    do {
      try await body(log, &random)
    } catch let error as LogError where error.code == .outOfRange || error.code == .trimmed {
      // A snapshot or a trim forbids the change.
    }
    try await log.close()
    disk = shared.withDisk { $0.state }
  }

  mutating func step() async throws {
    try await change { log, random in
      for _ in 0..<random.next() % 4 {
        let index = log.firstIndex - 1 + random.next() % (log.durableIndex + 2 - log.firstIndex)
        switch random.next() % 12 {
        case 0: try await log.truncate(after: index)
        case 1...3: try await log.trim(before: index + 1)
        case 4...5: try await log.saveSnapshot(random.next(), through: index)
        default: try await log.append(contentsOf: (0..<3).map { _ in Bytes("\(random.next())") })
        }
      }
    }
    if Bool.random(using: &random) { copies.append(disk) }
    if random.next() % 4 == 0, let copy = copies.indices.randomElement(using: &random) {
      copies[copy] = exchange(&disk, with: copies[copy])
    }
    if Bool.random(using: &random), let error = try await backUp(), Bool.random(using: &random) {
      try await applyRemedy(for: error)
    }
  }

  mutating func applyRemedy(for error: ArchiveError) async throws {
    if error.code == .forked {
      let own = error.message.split(separator: "continues as ")[1]
      abandoned = try await archive.catalogs().filter { !$0.isAbandoned }.map(\.history)
        .filter { !own.hasPrefix("\($0)") }
      return
    }
    try await change { log, random in
      if error.message.contains("write to it") { try await log.append(Bytes("\(random.next())")) }
      if error.message.contains("save a snapshot") {
        try await log.saveSnapshot(random.next(), through: log.durableIndex)
      }
    }
  }

  /// Returns the error of a backup, or else compares what it restores with the log.
  mutating func backUp() async throws -> ArchiveError? {
    let retention = Bool.random(using: &random) ? Duration.zero : nil
    let job = BackupJob(SimulatedDisk(disk), to: archive, retention: retention)
    job.abandoned = exchange(&abandoned, with: [])
    let backup: Backup
    do { backup = try job.run() } catch let error as ArchiveError { return error }
    let expected = try await contents(of: disk)
    var restore = Restore(from: archive, catalog: try await archive.catalog())
    restore.index = backup.lastIndex
    for skips in [false, true] {
      restore.skipsTrimmedEntries = skips
      let restored = SimulatedDisk()
      _ = try restore.run(seed: random.next()) { try $0(restored) }
      let found = try await contents(of: restored.state)
      #expect(found.snapshot == expected.snapshot)
      #expect(found.entries.suffix(expected.entries.count) == expected.entries[...])
    }
    return nil
  }

  private mutating func contents(of state: DiskState) async throws -> (
    snapshot: UInt64?, entries: [Entry]
  ) {
    let (log, _) = try open(state)
    let snapshot = log.snapshotIndex == nil ? nil : try await log.loadSnapshot(as: UInt64.self)
    let entries = try (log.firstIndex..<log.durableIndex + 1).map(log.read)
    try await log.close()
    return (snapshot, entries)
  }
}
