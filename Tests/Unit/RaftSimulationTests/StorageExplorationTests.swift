import LogFormat
import LogIO
import LogStorage
import RaftSimulation
import SimulatedIO
import TestSupport
import Testing

#if canImport(Darwin)
  import Darwin
#else
  import Glibc
#endif

/// Injects crashes and I/O errors into storage workloads. Use `raftlog-sim storage` for longer
/// runs.
@Suite struct StorageExplorationTests {
  /// Each seed tests a different sample of the three-operation sequences. The four seeds cover the
  /// sync modes, compression and segment sizes. The minimum counts detect a broken explorer.
  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: UInt64(1)...4)
  func threeOperationSequencesSurviveEveryCrash(seed: UInt64) {
    var exploration = ExplorationOptions()
    exploration.imagesPerPoint = 40
    let explorer = StorageExplorer(seed: seed, exploration: exploration)
    for number in stride(from: Int(seed), to: StorageExplorer.sequencesOfThree, by: 93) {
      explorer.explore(StorageExplorer.sequence(number))
    }
    let report = explorer.report
    #expect(report.failures.isEmpty, "\(report.failures)")
    #expect(report.images >= 1_500, "only \(report.images) distinct states")
    #expect(
      report.imagesDuringRecovery >= 150, "only \(report.imagesDuringRecovery) during recovery")
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: UInt64(11)...14)
  func longerSequencesSurviveEveryCrash(seed: UInt64) {
    var exploration = ExplorationOptions()
    exploration.imagesPerPoint = 40
    let explorer = StorageExplorer(seed: seed, exploration: exploration)
    for _ in 0..<4 { explorer.explore(explorer.randomSequence()) }
    #expect(explorer.report.failures.isEmpty, "\(explorer.report.failures)")
    #expect(explorer.report.images >= 1_000, "only \(explorer.report.images) distinct states")
  }

  /// Samples crash images at random, so that zeroed and garbage sectors occur too. If many sectors
  /// are unsynced, the first images in enumeration order contain only old or new sector contents.
  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: UInt64(1)...4)
  func everyCrashOutcomeIsCoveredAndRecovered(seed: UInt64) {
    var exploration = ExplorationOptions()
    exploration.imagesPerPoint = 12
    exploration.samplesImages = true
    let explorer = StorageExplorer(seed: seed, exploration: exploration)
    for number in stride(from: Int(seed) * 13, to: StorageExplorer.sequencesOfThree, by: 61) {
      explorer.explore(StorageExplorer.sequence(number))
    }
    let report = explorer.report
    #expect(report.failures.isEmpty, "\(report.failures)")
    for outcome in CrashOutcome.allCases {
      #expect(report.crashOutcomes[outcome, default: 0] > 0, "\(outcome) was not covered")
    }
  }

  /// A burst submits truncations, appends, compactions and votes without waiting for the disk. The
  /// run must include a compaction that is queued after a pending truncation.
  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func requestBurstsSurviveEveryCrash() {
    var exploration = ExplorationOptions()
    exploration.imagesPerPoint = 4
    exploration.samplesImages = true
    var report = StorageReport()
    for seed in UInt64(31)...42 {
      let explorer = StorageExplorer(seed: seed, exploration: exploration)
      explorer.explore([.batch, .sync, .burst, .burst, .kill, .burst, .burst])
      explorer.explore([.large, .sync, .burst, .burst, .close, .burst, .burst])
      report.add(explorer.report)
    }
    #expect(report.failures.isEmpty, "\(report.failures)")
    #expect(report.images >= 3_000, "only \(report.images) distinct states")
    #expect(report.compactionsDuringTruncation > 0)
  }

  /// About half of the seeds enable repacking.
  @Test func crashOrFaultAtEveryStepOfARepackLosesNothing() {
    var exploration = ExplorationOptions()
    exploration.imagesPerPoint = 12
    var report = StorageReport()
    for seed in UInt64(51)...58 {
      let explorer = StorageExplorer(seed: seed, exploration: exploration)
      explorer.explore([.append, .append, .idle, .batch, .append, .idle, .truncate, .burst, .idle])
      explorer.exploreFaults([.append, .append, .idle, .append, .append, .idle, .truncate])
      report.add(explorer.report)
    }
    #expect(report.failures.isEmpty, "\(report.failures)")
    #expect(report.repacks >= 6, "only \(report.repacks) repacks")
  }

  /// Runs seeds until every verdict that a crash can cause has occurred.
  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func everyCrashVerdictIsCovered() {
    var exploration = ExplorationOptions()
    exploration.imagesPerPoint = 40
    var missing: Set = ["A", "B", "C", "D", "E", "K", "L", "M", "N", "T", "U", "V"]
    for seed in UInt64(21)...220 where !missing.isEmpty {
      let explorer = StorageExplorer(seed: seed, exploration: exploration)
      explorer.explore(explorer.randomSequence())
      missing.subtract(explorer.report.verdicts.keys)
    }
    #expect(missing.isEmpty, "verdicts not covered: \(missing.sorted())")
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: UInt64(1)...3)
  func logSurvivesErrorInEveryIOCall(seed: UInt64) {
    let explorer = StorageExplorer(seed: seed)
    explorer.exploreFaults(explorer.randomSequence())
    #expect(explorer.report.failures.isEmpty, "\(explorer.report.failures)")
    #expect(explorer.report.faults >= 100, "only \(explorer.report.faults) calls failed")
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: UInt64(51)...52)
  func logSurvivesIOErrorWithRequestsQueued(seed: UInt64) {
    let explorer = StorageExplorer(seed: seed)
    explorer.exploreFaults(
      [.batch, .burst, .large, .burst, .sync, .burst, .close, .burst], runsSerially: false)
    #expect(explorer.report.failures.isEmpty, "\(explorer.report.failures)")
    #expect(explorer.report.faults >= 100, "only \(explorer.report.faults) calls failed")
  }

  /// Appends must fail when space runs out and resume after a compaction, without losing
  /// acknowledged entries.
  @Test func logSurvivesFullDiskAndExceededQuota() {
    var report = StorageReport()
    for seed in UInt64(61)...68 {
      let explorer = StorageExplorer(seed: seed)
      explorer.exploreSpaceLimits(explorer.diskFillingSequence())
      report.add(explorer.report)
    }
    #expect(report.failures.isEmpty, "\(report.failures)")
    #expect(report.outOfSpaceFailures >= 8, "space ran out \(report.outOfSpaceFailures) times")
    #expect(report.appendsResumed >= 8, "\(report.appendsResumed) appends after a compaction")
  }

  @Test func sameSeedProducesSameStorageReport() {
    func run() -> StorageReport {
      var exploration = ExplorationOptions()
      exploration.imagesPerPoint = 10
      let explorer = StorageExplorer(seed: 5, exploration: exploration)
      explorer.explore(explorer.randomSequence())
      return explorer.report
    }
    let (a, b) = (run(), run())
    #expect(a.imageHashes == b.imageHashes)
    #expect(a.crashPoints == b.crashPoints)
    #expect(a.verdicts == b.verdicts)
    #expect(a.crashOutcomes == b.crashOutcomes)
    // Merging reports counts identical crash images once.
    var merged = a
    merged.add(b)
    #expect(merged.images == a.images)
    #expect(merged.crashPoints == 2 * a.crashPoints)
  }
}

/// Replays the seeds with which the simulator found bugs.
@Suite struct SimulationRegressionTests {
  /// The process died while the manifest edit that ended a segment was only in the page cache.
  /// Recovery sealed the segment without syncing that edit. After a subsequent power loss, the
  /// segment had a footer but no recorded end, which was misdiagnosed as corruption.
  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func segmentIsSealedOnlyAfterItsEndIsDurable() { explore(seed: 676_553_795, sequences: 6) }

  /// The process died while the newer of the two vote copies was only in the page cache. Recovery
  /// overwrote the older copy first, so a subsequent power loss destroyed both.
  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func recoveryPreservesTheOnlyDurableVoteCopy() {
    let explorer = StorageExplorer(seed: 24)
    for _ in 0..<6 { explorer.explore(explorer.randomSequence()) }
    #expect(explorer.report.failures.isEmpty, "\(explorer.report.failures)")
    #expect(explorer.report.crashOutcomes[.garbage] ?? 0 > 0)
  }

  /// Explores a seed with bursts disabled, which reproduces a run from before bursts were added.
  private func explore(seed: UInt64, sequences: Int) {
    var exploration = ExplorationOptions()
    exploration.burstEvery = 0
    let explorer = StorageExplorer(seed: seed, exploration: exploration)
    for _ in 0..<sequences { explorer.explore(explorer.randomSequence()) }
    #expect(explorer.report.failures.isEmpty, "\(explorer.report.failures)")
    #expect(explorer.report.images > 0)
  }
}

@Suite struct FlipExplorationTests {
  /// Flips one bit in each byte of a data directory of at most 64 KiB, and truncates the last
  /// segment to every possible length.
  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: StopKind.allCases)
  func bitFlipsAndTruncationsCauseNoSilentCorruption(stop: StopKind) throws {
    var explorer = try FlipExplorer(stop: stop, seed: 1)
    #expect(explorer.bytes <= 64 << 10)
    explorer.flipAll()
    explorer.truncateAll()
    let report = explorer.report
    #expect(report.failures.isEmpty, "\(report.failures)")
    #expect(report.bytes == explorer.bytes)
    #expect(report.lengths >= 8 << 10)
    // Corruption must be diagnosed below the durable ordinal and in headers, footers, vote files
    // and manifests.
    for verdict in ["F", "I", "J", "K", "L"] {
      #expect(report.verdicts[verdict] ?? 0 > 0, "verdict @\(verdict) was not covered")
    }
  }

  /// Batches in the same write cannot prove each other durable. Corruption in the first batch of
  /// the final write therefore discards the later batches too.
  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func bitFlipsInMultiBatchWriteCauseNoSilentCorruption() throws {
    let step = 17
    let ambiguous = try [1, 3].map { batches in
      var explorer = try FlipExplorer(lastWriteOf: batches, seed: 1)
      explorer.flipAll(every: step)
      let report = explorer.report
      #expect(report.failures.isEmpty, "\(report.failures)")
      return report.verdicts["E"] ?? 0
    }
    #expect(ambiguous[1] - ambiguous[0] > 2 * Layout.frameHeader / step)
  }

  /// Copies each page of each segment over every other page of that segment.
  @Test(arguments: StopKind.allCases)
  func misdirectedPagesCauseNoSilentCorruption(stop: StopKind) throws {
    // About half of the logs are repacked, and have few frames per segment.
    var (pages, outOfOrder) = (0, 0)
    for seed in UInt64(1)...8 {
      var explorer = try FlipExplorer(misdirecting: stop, seed: seed)
      explorer.misdirectAll()
      let report = explorer.report
      #expect(report.failures.isEmpty, "\(report.failures)")
      pages += report.pages
      outOfOrder += report.verdicts["G"] == nil ? 0 : 1
    }
    #expect(pages >= 400, "only \(pages) pages")
    #expect(outOfOrder >= 3, "only \(outOfOrder) logs had a page that was found out of order")
  }
}

@Suite struct SectorExplorationTests {
  /// Makes each sector unreadable in turn, then each pair of sectors in the manifests and vote
  /// files. Also fails the open of each file, and each read during recovery once.
  @Test(arguments: StopKind.allCases)
  func readErrorsCauseNoDataLoss(stop: StopKind) throws {
    var explorer = try SectorExplorer(stop: stop, seed: 1)
    explorer.exploreAll()
    let report = explorer.report
    #expect(report.failures.isEmpty, "\(report.failures)")
    #expect(report.sectors > explorer.sectors && report.files >= 4 * 6 && report.reads >= 8)
    // The log refuses to open only if it needs the unreadable data. Both cases must occur.
    #expect(report.successfulOpens > 0 && report.failedOpens > 0)
    for verdict in ["F", "I", "J", "K", "L", "Y", "Z"] {
      #expect(report.verdicts[verdict] ?? 0 > 0, "verdict @\(verdict) was not covered")
    }
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: StopKind.allCases)
  func readErrorsInLogWithManyBatchesCauseNoDataLoss(stop: StopKind) throws {
    for seed in UInt64(2)...3 {
      var explorer = try SectorExplorer(manyBatches: stop, seed: seed)
      explorer.failEachSector()
      #expect(explorer.report.failures.isEmpty, "\(explorer.report.failures)")
      #expect(explorer.report.sectors == explorer.sectors)
    }
  }
}

@Suite struct NonRegularFileTests {
  /// A directory, symbolic link or FIFO must not be mistaken for a missing file.
  @Test func openRejectsNonRegularFiles() throws {
    let temporary = TemporaryDirectory()
    let directory = try POSIXDirectory(path: temporary.path)
    try directory.open("file", .create).sync()
    try directory.makeDirectory("directory")
    #expect(unsafe symlink("file", "\(temporary.path)/link") == 0)
    #expect(unsafe symlink("nothing", "\(temporary.path)/dangling") == 0)
    #expect(unsafe mkfifo("\(temporary.path)/pipe", 0o600) == 0)
    for name in ["directory", "link", "dangling", "pipe"] {
      do throws(StorageError) {
        _ = try directory.open(name, .read)
        Issue.record("\(name) was opened")
      } catch {
        #expect(error.operation == .open && error.isNotRegularFile, "\(name): \(error)")
        #expect(!error.isNotFound && error.isFileSpecific, "\(name)")
        #expect(error.isSymbolicLink == (name == "link" || name == "dangling"))
      }
    }
    #expect(try directory.list().filter(\.isRegular).map(\.name) == ["file"])
  }
}
