import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import RaftNode
import RaftSimulation
import SimulatedIO
import TestSupport
import Testing

/// A closed log in which entries were replaced within a sealed segment, across segments and in the
/// active segment, and the faults that can be applied to it.
private struct ReplacedLog {
  struct Fault: Sendable {
    let name: String
    let apply: @Sendable (inout DiskImage) -> Void
  }

  private(set) var image = DiskImage(files: [])
  /// The entries of the log, without the replaced ones.
  private(set) var entries: [ReaderOracle.Fingerprint] = []
  private(set) var faults: [Fault] = []

  init(isMember: Bool, firstIndex: LogIndex = 1) throws {
    var options = EngineOptions()
    // Leave space for six frames besides the header, a sync marker and the footer.
    options.segmentBytes = 9 * Layout.page
    options.initialSegmentBytes = options.segmentBytes
    options.entryBytesMax = 8 << 10
    options.batchBytesMax = 8 << 10
    options.manifestPreallocationBytes = 8 << 10
    options.reserveBytes = 0
    let disk = SimulatedDisk()
    let plan = try LogOpener.open(
      disk, options: options, isMember: isMember, seed: 1, reporter: .silent)
    var engine = LogEngine(plan.opened, options: options, seed: 2)
    var driver = SynchronousDriver(directory: disk, onFailure: .abort)
    _ = try engine.save(HardState(term: 9))
    // Each step writes one frame: it truncates the log after an index, then appends entries.
    let steps: [(after: LogIndex, count: Int, term: Term)] = [
      (0, 3, 1), (3, 3, 1), (4, 4, 2), (8, 1, 2), (9, 1, 2), (10, 1, 2),
      (11, 2, 2), (13, 2, 2), (14, 1, 3), (15, 1, 3), (16, 2, 3), (18, 2, 3), (20, 1, 3),
      (17, 2, 4), (19, 3, 4), (20, 2, 5), (22, 2, 5), (21, 2, 6), (22, 0, 6),
    ]
    var earlier = disk.state
    for step in steps {
      if step.term == 2 { earlier = disk.state }
      if step.after < engine.lastIndex { _ = try engine.truncate(after: step.after) }
      entries.removeLast(entries.count - Int(step.after))
      for index in step.after + 1..<step.after + 1 + LogIndex(step.count) {
        let payload = Bytes("entry \(index) of term \(step.term)")
        _ = try engine.append(payload.span, term: step.term)
        entries.append(.init(Entry(index: index, term: step.term, payload: payload)))
      }
      while try driver.runNextJob(of: &engine) {}
    }
    if firstIndex > 1 { _ = try engine.compact(through: firstIndex - 1) }
    entries.removeFirst(Int(firstIndex) - 1)
    _ = try engine.close()
    while try driver.runNextJob(of: &engine) {}
    image.files = try disk.list().map {
      ($0.name, disk.state.inodes[disk.state.entries[$0.name]!].content)
    }
    let segments = try DirectoryEvidence.collect(disk).segments.map(\.record)
    try #require(segments.count { $0.seal != nil } >= 2 || firstIndex > 1)
    for (number, record) in segments.enumerated() { try addFaults(record, "segment \(number)") }
    addFaults(outdatedManifests: earlier)
  }

  private mutating func addFaults(_ record: SegmentRecord, _ segment: String) throws {
    let file = record.fileName
    let bytes = Bytes(try #require(image.files.first { $0.name == file }).content)
    func add(_ name: String, _ range: Range<Int>, _ change: @escaping @Sendable (UInt8) -> UInt8) {
      faults.append(
        Fault(name: "\(segment), \(name)") { image in
          guard let i = image.files.firstIndex(where: { $0.name == file }) else { return }
          for offset in range {
            image.files[i].content[offset] = change(image.files[i].content[offset])
          }
        })
    }
    func flip(_ name: String, at offset: Int) {
      add("\(name) flipped", offset..<offset + 1) { $0 ^ 1 }
    }
    flip("header", at: 40)
    add("header erased", 0..<Layout.segmentHeader) { _ in 0 }
    add("frames erased", Layout.segmentHeader..<bytes.count) { _ in 0 }
    faults.append(Fault(name: "\(segment) removed") { $0.files.removeAll { $0.name == file } })
    for offset in stride(from: Layout.segmentHeader, to: bytes.count, by: Layout.page) {
      let page = bytes[offset..<bytes.count]
      guard let frame = try? Frame(decoding: page.span, seed: FrameSeed(salt: record.salt)) else {
        continue
      }
      let (name, body) = ("frame \(frame.ordinal)", offset + Layout.frameHeader)
      flip("\(name) header", at: offset + 20)
      add("\(name) zeroed", offset..<offset + Layout.sector) { _ in 0 }
      add("\(name) and the rest erased", offset..<bytes.count) { _ in 0 }
      if frame.ordinal > 1 {
        let earlier = bytes[offset - Layout.page..<offset].array
        faults.append(
          Fault(name: "\(segment), \(name) overwritten by its predecessor") { image in
            guard let i = image.files.firstIndex(where: { $0.name == file }) else { return }
            image.files[i].content.replaceSubrange(offset..<offset + Layout.page, with: earlier)
          })
      }
      guard frame.kind == .batch else { continue }
      add("\(name) header zeroed", offset..<body) { _ in 0 }
      flip("\(name) batch header", at: body + 24)
      flip("\(name) payload", at: body + Layout.bodyHeader)
    }
    guard let end = record.end, record.seal != nil else { return }
    flip("footer", at: end.offset + 40)
    flip("batch index", at: end.offset + 168 + 16 * end.termRuns.count)
  }

  private mutating func addFaults(outdatedManifests earlier: DiskState) {
    let manifests = ManifestHeader.names.map { ($0, earlier.inodes[earlier.entries[$0]!].content) }
    faults += [
      Fault(name: "manifests removed") { $0.files.removeAll { $0.name.hasPrefix("MANIFEST") } },
      Fault(name: "manifests outdated") {
        $0.files = $0.files.filter { !$0.name.hasPrefix("MANIFEST") } + manifests
      },
      Fault(name: "watermark removed") {
        $0.files.removeAll { $0.name == WatermarkRecord.fileName }
      },
    ]
  }

  /// Returns a copy of the directory with the named faults.
  func damaged(_ names: String...) throws -> DiskState {
    var damaged = image
    for name in names { try #require(faults.first { $0.name == name }).apply(&damaged) }
    return damaged.state
  }

  /// Applies faults, and compares the readers with each other and with the true log. Returns the
  /// indexes that `salvage` misses.
  @discardableResult
  func check(_ faults: [Fault]) -> [LogIndex]? {
    var damaged = image
    for fault in faults { fault.apply(&damaged) }
    let context = faults.map(\.name).joined(separator: " + ")
    do {
      let oracle = try ReaderOracle(damaged.state, truth: entries)
      let results = Dictionary(uniqueKeysWithValues: oracle.results).mapValues(Set.init)
      let salvaged = results["salvage"] ?? []
      let recovered = results["recover-quorum"] ?? []
      #expect(recovered.intersection(entries).isSubset(of: salvaged), "\(context)")
      return entries.filter { !salvaged.contains($0) }.map(\.position.index)
    } catch {
      Issue.record("\(context): \(error)")
      return nil
    }
  }

  @discardableResult
  func check(_ names: String...) throws -> [LogIndex]? {
    check(try names.map { name in try #require(faults.first { $0.name == name }) })
  }

  /// Checks every `step`-th pair of faults.
  func checkPairs(every step: Int) {
    let pairs = faults.indices.flatMap { i in faults[..<i].map { [$0, faults[i]] } }
    for i in stride(from: 0, to: pairs.count, by: step) { check(pairs[i]) }
  }
}

/// Compares all readers on a log with replaced entries, as a standalone log and as a member's.
@Suite struct ReaderComparisonTests {
  @Test(arguments: [false, true])
  func salvageCorrectsOneFlippedBitInAHeader(isMember: Bool) throws {
    let log = try ReplacedLog(isMember: isMember)
    #expect(try log.check("segment 0, frame 3 header flipped") == [])
    #expect(try log.check("segment 0, frame 3 batch header flipped", "manifests removed") == [])
    #expect(try log.check("segment 2, frame 3 header flipped") == [])
  }

  @Test(arguments: [false, true])
  func noReaderReturnsEntriesWhoseReplacementIsLost(isMember: Bool) throws {
    let log = try ReplacedLog(isMember: isMember)
    for other in ["segment 0, batch index flipped", "manifests removed", "manifests outdated"] {
      #expect(try log.check("segment 0, frame 3 zeroed", other) == [5, 6, 7, 8])
    }
    #expect(try log.check("segment 2, frame 3 header zeroed") == [21])
    #expect(try log.check("segment 2, frame 4 zeroed", "segment 2, frame 6 header flipped") == [])
  }

  @Test(arguments: [false, true])
  func salvageReadsSegmentsThatAnOutdatedManifestOmits(isMember: Bool) throws {
    let log = try ReplacedLog(isMember: isMember)
    #expect(try log.check("manifests outdated") == [])
  }

  @Test(arguments: [false, true])
  func everyToolSucceedsOnAnIntactLog(isMember: Bool) throws {
    let log = try ReplacedLog(isMember: isMember)
    let tools = ["read", "salvage", "dump", isMember ? "recover-quorum" : "repair"]
    let oracle = try ReaderOracle(log.image.state, truth: log.entries)
    #expect(oracle.successes == tools + tools.map { $0 + " after a restart" })
    #expect(throws: SimulationFailure.self) {
      try ReaderOracle(log.image.state, truth: log.entries.dropLast())
    }
  }

  /// The last segment replaces entries of its predecessor, which look intact without it.
  @Test(arguments: [false, true], ["segment 2, header erased", "segment 2 removed"])
  func noToolSucceedsWithoutAManifest(isMember: Bool, fault: String) throws {
    let log = try ReplacedLog(isMember: isMember)
    for state in [
      try log.damaged("manifests removed"), try log.damaged("manifests removed", fault),
    ] {
      #expect(try ReaderOracle(state, truth: log.entries).successes.isEmpty)
    }
  }

  /// The restart cuts the log before the lost frames, so that all files are valid again.
  @Test func restartDoesNotMakeReplacedEntriesCertain() throws {
    let log = try ReplacedLog(isMember: true)
    let state = try log.damaged("segment 2, frame 3 and the rest erased")
    let oracle = try ReaderOracle(state, truth: log.entries)
    #expect(oracle.successes.isEmpty)
    let recovery = try QuorumRecovery(from: SimulatedDisk(try #require(oracle.restarted)))
    #expect(recovery.survivor.log.diagnosis.blockingFindings.isEmpty)
    #expect(!log.entries.contains { $0.position == recovery.last })
    #expect(try recovery.staleEntries().entries == [Loss(1...recovery.last.index)])
  }

  @Test(arguments: [false, true])
  func readersAgreeAfterEachFault(isMember: Bool) throws {
    let log = try ReplacedLog(isMember: isMember)
    for fault in log.faults where isReleaseBuild || fault.name.hasSuffix("zeroed") {
      log.check([fault])
    }
  }

  @Test(.enabled(if: isReleaseBuild), arguments: [6, 22])
  func trimmedLogIsRepairedAfterEachFault(firstIndex: LogIndex) throws {
    let log = try ReplacedLog(isMember: false, firstIndex: firstIndex)
    for fault in log.faults where fault.name.contains("frame") {
      log.check([fault])
      let disk = SimulatedDisk(try log.damaged(fault.name))
      var random = SplitMix64(seed: 1)
      #expect(throws: Never.self, "\(fault.name)") {
        try RepairPlan.make(
          for: Diagnosis(try DirectoryEvidence.collect(disk, depth: .full)), in: disk,
          accepting: [], keep: .before, using: &random)
      }
    }
  }

  /// The snapshot of a standalone log precedes or follows the damage, and a member's retains it.
  @Test(arguments: [(false, 9, 5), (false, 12, 6), (true, 12, 5)])
  func repairLeavesNoGapBesideASnapshot(isMember: Bool, index: LogIndex, frame: Int) throws {
    let log = try ReplacedLog(isMember: isMember, firstIndex: 10)
    let disk = SimulatedDisk(try log.damaged("segment 0, frame \(frame) payload flipped"))
    let header = SnapshotHeader(
      group: try #require(DirectoryEvidence.collect(disk).vote).group, uid: UID(high: 1, low: 1),
      name: SnapshotName(index: index, term: 2), configurationIndex: 0,
      configuration: Bytes(), boundary: LogPosition(term: 2, index: isMember ? 9 : index))
    _ = try SnapshotWriter.write({ try $0.write(Bytes("state")) }, header: header, in: disk) {}
    try disk.rename(SnapshotWriter.temporaryFileName, to: header.name.description)
    var random = SplitMix64(seed: 1)
    let plan = try? RepairPlan.make(
      for: Diagnosis(try DirectoryEvidence.collect(disk, depth: .full)), in: disk,
      accepting: [Loss(first: 1)], keep: .before, using: &random)
    #expect(plan?.losses == (isMember ? nil : [Loss(10...22)]))
    var executor = DiskExecutor(directory: disk)
    try executor.run(plan?.steps ?? [])
    #expect(try DirectoryEvidence.collect(disk).manifest?.state.firstIndex == 10)
  }

  @Test func unreadableSnapshotDoesNotOverruleTheVoteFiles() throws {
    let disk = SimulatedDisk(try ReplacedLog(isMember: false).damaged("watermark removed"))
    try disk.open("snapshot-3-1", .create).write(Bytes("corrupt"), at: 0)
    #expect(try !DirectoryEvidence.collect(disk).isClusterMember)
  }

  @Test(arguments: ["snapshot-21-7", "snapshot-30-7"])
  func noReaderSucceedsIfASnapshotSupersedesTheLog(name: String) throws {
    let log = try ReplacedLog(isMember: true)
    let image = DiskImage(files: log.image.files + [(name, [1])])
    let successes = try ReaderOracle(image.state, truth: log.entries).successes
    #expect(successes.allSatisfy { !["read", "salvage", "dump", "recover-quorum"].contains($0) })
  }

  @Test(arguments: ["segment 2, frame 1 payload flipped", "segment 2 removed"])
  func damageDoesNotHideThatASnapshotSupersedesTheLog(fault: String) throws {
    let disk = SimulatedDisk(try ReplacedLog(isMember: true).damaged(fault))
    try disk.open("snapshot-30-7", .create).write(Bytes("state"), at: 0)
    let doubts = try Diagnosis(DirectoryEvidence.collect(disk)).doubts(in: disk)
    #expect(doubts.contains { $0.entries == Loss(first: 1) })
  }

  /// The lost frame replaced entries by as many others, so no index is missing.
  @Test(arguments: [false, true])
  func onlyAStandaloneLogIsRepairedAcrossALostReplacement(isMember: Bool) throws {
    let log = try ReplacedLog(isMember: isMember)
    var damaged = log.image
    try #require(log.faults.first { $0.name == "segment 2, frame 3 zeroed" }).apply(&damaged)
    let disk = SimulatedDisk(damaged.state)
    var random = SplitMix64(seed: 1)
    let plan = try? RepairPlan.make(
      for: Diagnosis(try DirectoryEvidence.collect(disk, depth: .full)), in: disk, accepting: [],
      keep: .before, using: &random)
    #expect(isMember ? plan == nil : plan?.stale.isEmpty == false)
  }

  @Test(arguments: [false, true])
  func copyOfThePrecedingBatchReplacesNothing(isMember: Bool) throws {
    let missed = try ReplacedLog(isMember: isMember).check(
      "segment 2, frame 2 overwritten by its predecessor", "segment 2, frame 2 header zeroed")
    #expect(missed == [20])
  }

  /// Set `RAFTLOG_READERS_EVERY=1` to check all pairs.
  @Test(arguments: [false, true])
  func readersAgreeAfterPairsOfFaults(isMember: Bool) throws {
    let step = min(isReleaseBuild ? 53 : 443, ReaderOracle.intervalMax)
    try ReplacedLog(isMember: isMember).checkPairs(every: Int(step))
  }
}
