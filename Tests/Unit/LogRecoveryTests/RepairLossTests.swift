import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// A random log that ends with a clean close or a torn write, together with its expected entries.
private struct RandomLog {
  var log: LogFixture
  /// The segments in log order, ending with the active segment.
  var segments: [SegmentFixture] = []
  private(set) var entries: [Entry] = []
  /// Whether the log ends with a torn write that would have replaced a suffix.
  private(set) var isTorn = false

  init(using generator: inout SeededGenerator) throws {
    log = try LogFixture()
    let count = 1 + generator.below(4)
    for i in 0..<count {
      let batches = generator.below(i + 1 == count ? 5 : 4) + (i + 1 == count ? 0 : 1)
      for _ in 0..<batches { try Self.appendRandomFrame(&log.segment, &generator) }
      if i + 1 < count {
        segments.append(try log.roll(isSealed: generator.below(3) > 0))
      } else {
        segments.append(log.segment)
      }
    }
    if generator.below(3) > 0 {
      try log.close()
    } else {
      try appendTornReplacement(&generator)
    }
    let read = try log.readAll()
    #expect(read.damage == 0)
    entries = read.entries
  }

  /// Appends a sync marker and a torn replacement batch. Closes the log instead if the active
  /// segment has no entries.
  private mutating func appendTornReplacement(_ generator: inout SeededGenerator) throws {
    let (first, last) = (log.segment.header.firstIndex, log.segment.lastIndex)
    guard last >= first else { return try log.close() }
    try log.segment.appendMarker()
    let torn = try log.segment.appendBatch(
      [.filler(3000)], durable: log.segment.ordinal,
      truncateAfter: first - 1 + LogIndex(generator.below(Int(last - first) + 1)))
    try log.segment.zero(torn.bodyEnd - 1200..<torn.end)
    segments[segments.count - 1] = log.segment
    isTorn = true
  }

  private static func appendRandomFrame(
    _ segment: inout SegmentFixture, _ generator: inout SeededGenerator
  ) throws {
    let synced = segment.ordinal
    if generator.below(5) == 0 {
      try segment.appendControlFrame(.marker, durable: synced)
    } else {
      let bytes = generator.below(5) == 0 ? 5000 : 80
      let count = bytes > 80 ? 1 : 1 + generator.below(4)
      let seed = generator.below(200)
      try segment.appendBatch((0..<count).map { .filler(bytes, seed + $0) }, durable: synced)
    }
  }
}

/// A kind of damage to inject into a segment.
///
/// Every frame except a final torn write is proven durable, so a crash cannot explain damage to
/// those frames.
private enum InjectedFault: CaseIterable {
  case frame, frameAndBody, body, zeros, header, footer, missing

  /// Whether the damage may be undetectable without a manifest.
  var needsManifest: Bool { self == .zeros || self == .missing }

  /// Damages `segment`, or returns `false` if the fault does not apply to it.
  func inject(
    into segment: SegmentFixture, _ disk: SimulatedDisk, _ generator: inout SeededGenerator
  ) throws -> Bool {
    guard try disk.list().contains(where: { $0.name == segment.name }) else { return false }
    if self == .missing {
      try disk.remove(segment.name)
      return true
    }
    if self == .header {
      try segment.flipBit(at: 12 + generator.below(80), bit: generator.below(8))
      return true
    }
    if self == .footer {
      let size = try disk.open(segment.name, .read).size()
      guard size < segment.capacity else { return false }
      try segment.flipBit(at: size - 1 - generator.below(16))
      return true
    }
    guard !segment.frames.isEmpty else { return false }
    let target = segment.frames[generator.below(segment.frames.count)]
    switch self {
    case .frame, .frameAndBody:
      try segment.flipBit(at: target.offset + 8 + generator.below(48), bit: generator.below(8))
      if self == .frameAndBody {
        try segment.flipBit(at: target.offset + Layout.frameHeader + 4 + generator.below(56))
      }
    case .body:
      guard target.frame.bodyBytes > 0 else { return false }
      try segment.flipBit(
        at: target.offset + Layout.frameHeader + generator.below(target.frame.bodyBytes))
    case .zeros: try segment.zero(target.range)
    case .header, .footer, .missing: break
    }
    return true
  }
}

/// Repairs random logs with multiple faults. Every original entry must either survive unchanged or
/// be reported as lost.
@Suite struct RepairLossTests {
  private func planRepair(
    _ disk: SimulatedDisk, _ keep: RepairPlan.Keep, accepting: [Loss]
  ) throws -> RepairPlan {
    var generator = SeededGenerator(seed: 17)
    return try RepairPlan.make(
      for: try LogFixture.diagnose(disk, depth: .full), in: disk, accepting: accepting,
      acceptsStale: true,
      keep: keep, using: &generator)
  }

  /// Runs recovery and returns all entries.
  private func recoverAndRead(_ disk: SimulatedDisk, _ context: String) throws -> [Entry] {
    try LogFixture.open(disk)
    let diagnosis = try LogFixture.diagnose(disk, depth: .full)
    #expect(diagnosis.blockingFindings.isEmpty, "\(context): \(diagnosis.blockingFindings)")
    let view = try #require(LogView(diagnosis, in: disk))
    var entries: [Entry] = []
    try view.replay { batch in
      entries += batch
      return true
    }
    return entries
  }

  /// Generates and damages a log deterministically from `seed`. The summary lists the faults.
  private func makeDamagedLog(_ seed: UInt64) throws -> (original: RandomLog, summary: String) {
    var generator = SeededGenerator(seed: seed)
    let original = try RandomLog(using: &generator)
    let hasManifest = generator.below(3) > 0
    var summary: [String] = []
    for _ in 0..<1 + generator.below(3) {
      let fault = InjectedFault.allCases[generator.below(InjectedFault.allCases.count)]
      let segment = original.segments[generator.below(original.segments.count)]
      guard hasManifest || !fault.needsManifest else { continue }
      if try fault.inject(into: segment, original.log.disk, &generator) {
        summary.append("\(fault) in \(segment.name)")
      }
    }
    if !hasManifest {
      for name in ManifestHeader.names { try original.log.disk.remove(name) }
      summary.append("no manifest")
    }
    return (original, summary.joined(separator: ", "))
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: RepairPlan.Keep.allCases)
  func everyEntryIsKeptOrReportedAsLost(_ keep: RepairPlan.Keep) throws {
    var withLoss = 0
    var torn = 0
    var openEnded = 0
    for seed in UInt64(0)..<250 {
      let (original, summary) = try makeDamagedLog(seed)
      let disk = original.log.disk
      let context = "seed \(seed), \(summary), keep \(keep)"
      let plan: RepairPlan
      do {
        plan = try planRepair(disk, keep, accepting: [Loss(first: 1)])
      } catch let error as LogError {
        // Planning may fail only if no valid segment header remains or the log never had entries.
        let isUninitialized = error.code == .noLog && original.entries.isEmpty
        #expect(error.code == .lost || isUninitialized, "\(context): \(error)")
        continue
      }
      var executor = DiskExecutor(directory: disk)
      try executor.run(plan.steps)
      let kept = try recoverAndRead(disk, context)
      let byIndex = Dictionary(kept.map { ($0.index, $0) }, uniquingKeysWith: { $1 })
      for entry in original.entries {
        let isReportedLost = plan.losses.contains { $0.contains(entry.index) }
        #expect(isReportedLost || byIndex[entry.index] == entry, "\(context): entry \(entry.index)")
      }
      // The repair must not introduce entries.
      #expect(Set(kept).isSubset(of: original.entries), "\(context)")
      torn += original.isTorn ? 1 : 0
      withLoss += plan.losses.isEmpty ? 0 : 1
      openEnded += plan.losses.contains(where: \.isOpenEnded) ? 1 : 0
    }
    #expect(
      withLoss >= 80 && openEnded >= 10 && torn >= 40,
      "\(withLoss) with a loss, \(openEnded) open-ended, \(torn) torn")
  }

  @Test func acceptingReportedLossesIsNecessaryAndSufficient() throws {
    var tried = 0
    var withMultipleLosses = 0
    for seed in UInt64(1000)..<1080 {
      let (original, summary) = try makeDamagedLog(seed)
      guard let plan = try? planRepair(original.log.disk, .before, accepting: []),
        !plan.losses.isEmpty
      else { continue }
      tried += 1
      withMultipleLosses += plan.losses.count > 1 ? 1 : 0
      func isAccepted(_ accepted: [Loss]) throws -> Bool {
        try planRepair(original.log.disk, .before, accepting: accepted).isAccepted
      }
      #expect(!plan.isAccepted && plan.steps.isEmpty, "\(summary)")
      #expect(try isAccepted(plan.losses), "\(summary): \(plan.losses)")
      for (i, loss) in plan.losses.enumerated() {
        var otherLosses = plan.losses
        otherLosses.remove(at: i)
        #expect(try !isAccepted(otherLosses), "\(summary): without \(loss)")
        #expect(
          try !isAccepted(otherLosses + [Loss(first: loss.first + 1, last: loss.last)]),
          "\(summary)")
        let shorter = (loss.last ?? 1000) - 1
        guard shorter >= loss.first else { continue }
        #expect(try !isAccepted(otherLosses + [Loss(loss.first...shorter)]), "\(summary): \(loss)")
      }
    }
    #expect(
      tried >= 20 && withMultipleLosses >= 3,
      "\(tried) with a loss, \(withMultipleLosses) with several")
  }
}
