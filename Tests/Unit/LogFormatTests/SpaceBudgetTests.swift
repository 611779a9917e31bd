import LogFormat
import Testing

/// The capacity is 64 steps of 1 MiB, and all sizes here are in steps.
@Suite struct SpaceBudgetTests {
  private static let step = 1 << 20

  /// Returns the budget of a log whose retained segments have these shares of live records.
  private func budget(
    live: [Double] = [], released: Int = 0, compression: Int = 1, isQuota: Bool = true,
    _ change: (inout SpaceBudget.Usage) -> Void = { _ in }
  ) -> SpaceBudget {
    var usage = SpaceBudget.Usage()
    (usage.quota, usage.capacity) = isQuota ? (64 * Self.step, nil) : (nil, 64 * Self.step)
    (usage.nextSnapshotBytes, usage.hasNewState, usage.hasCleaner) = (0, true, true)
    usage.segments = [.init(.released, bytes: released * Self.step)]
    for share in live {
      var segment = SpaceBudget.Segment(.retained, bytes: Self.step)
      segment.entryBytes = compression * Self.step
      segment.recordBytes = Int(share * Double(segment.entryBytes))
      segment.extentBytes = min(segment.recordBytes, Self.step)
      usage.segments.append(segment)
    }
    change(&usage)
    return SpaceBudget(usage)
  }

  private func log(live: Int, garbage: Int = 0) -> [Double] {
    Array(repeating: 1, count: live) + Array(repeating: 0, count: garbage)
  }

  @Test(
    arguments: [
      (10, 0, [.accept, .accept, .accept], false),
      // Garbage makes requests wait, however much of it there is.
      (10, 47, [.wait, .accept, .accept], true),
      (10, 50, [.wait, .wait, .wait], true),
      (54, 0, [.accept, .accept, .accept], false),
      (56, 0, [.full, .accept, .accept], false),
      (56, 4, [.full, .wait, .wait], true),
      // Pending records have used their share.
      (58, 0, [.full, .full, .accept], false),
      (58, 2, [.full, .full, .wait], true),
      // Another process has taken the floor.
      (61, 0, [.full, .full, .lastResort], false),
      (10, 52, [.full, .full, .lastResort], false),
    ] as [(Int, Int, [SpaceReport.Admission], Bool)], [1, 8])
  func admissionFollowsTheLiveData(
    _ row: (live: Int, garbage: Int, expected: [SpaceReport.Admission], cleans: Bool),
    compression: Int
  ) {
    let report = budget(live: log(live: row.live, garbage: row.garbage), compression: compression)
      .report
    let uses = [SpaceUse.growth, .delivery, .deletion]
    #expect(uses.map { report.admission(of: $0, bytes: 100) } == row.expected)
    #expect(report.needsCleaning == row.cleans)
  }

  /// A restore does not know the quota either.
  @Test(arguments: [64, 100, 256, 4096], [0, 20])
  func quotaDoesNotMoveTheFloorOfTheDisk(disk: Int, live: Int) {
    for snapshot in 0..<disk / 2 {
      let accepts = [32 * Self.step, nil].map { quota in
        budget(live: log(live: live)) {
          ($0.quota, $0.capacity) = (quota, disk * Self.step)
          ($0.snapshotBytes, $0.nextSnapshotBytes) = (snapshot * Self.step, snapshot * Self.step)
        }.report.admission(of: .deletion, bytes: 100) == .accept
      }
      #expect(accepts[0] == accepts[1], "a snapshot of \(snapshot) steps")
    }
  }

  /// The errors of the estimates, and the cost of a round of cleaning, grow with the data.
  @Test(arguments: [200, 1000, 10_000])
  func marginOfLogAboveItsQuotaFollowsTheRecords(live: Int) {
    let overdraft = budget(live: log(live: live)) { $0.wasFull = true }.overdraftBytesMax
    let result = budget(live: log(live: live, garbage: live / 50)) {
      ($0.overdraftBytes, $0.wasFull) = (overdraft, true)
    }
    #expect(!result.report.needsCleaning && result.report.isFull)
    #expect(result.report.admission(of: .deletion, bytes: 100) == .accept)
    #expect(result.thresholdBytes == 54 * Self.step)
  }

  @Test(arguments: [false, true]) func gainThatSurvivesCleaningIsNotAwaited(isCleaned: Bool) {
    let report = budget(live: Array(repeating: 0.96, count: 59)) { $0.isCleaned = isCleaned }.report
    #expect(report.needsCleaning == !isCleaned)
    #expect(report.admission(of: .deletion, bytes: 100) == (isCleaned ? .accept : .wait))
  }

  /// A request that waits for space that nothing reclaims would wait forever.
  @Test(arguments: [false, true], [false, true])
  func everyWaitHasARemedy(isQuota: Bool, hasCleaner: Bool) {
    var random = SplitMix64(seed: 1)
    for _ in 0..<2000 {
      let live = (0..<Int.random(in: 0...60, using: &random)).map { _ in
        hasCleaner ? [0, 0.5, 1, 1].randomElement(using: &random)! : 1
      }
      let released = Int.random(in: 0...64 - live.count, using: &random)
      let budget = budget(live: live, released: released, isQuota: isQuota) {
        $0.hasCleaner = hasCleaner
        $0.snapshotBytes = Int.random(in: 0...4 * Self.step, using: &random)
        $0.nextSnapshotBytes = Int.random(in: 0...8 * Self.step, using: &random)
      }
      let bytes = Int.random(in: 1...2 * Self.step, using: &random)
      for use in [SpaceUse.growth, .records, .delivery, .claim, .deletion, .reset]
      where budget.report.admission(of: use, bytes: bytes) == .wait {
        #expect(budget.needsSnapshot || budget.report.needsCleaning)
      }
    }
  }

  @Test func deletionsBelowTheFloorStillWaitForReclamation() {
    let report = budget(live: log(live: 60), released: 2).report
    #expect(!report.acceptsDeletions && report.admission(of: .deletion, bytes: 100) == .wait)
  }

  @Test func smallDoubtCountsCloseToTheFloor() {
    let report = budget(live: log(live: 58) + [0.9, 0.9], compression: 50).report
    #expect(report.needsCleaning && report.admission(of: .deletion, bytes: 100) == .wait)
  }

  @Test func claimOutlastsDeliveriesAndResetOutlastsDeletions() {
    #expect(budget(live: log(live: 58)).report.admission(of: .claim, bytes: 100) == .accept)
    let report = budget(live: log(live: 63)).report
    #expect(report.admission(of: .deletion, bytes: 100) == .full)
    #expect(report.admission(of: .reset, bytes: 100) == .lastResort)
  }

  @Test(arguments: SpaceUse.allCases) func costCoversTheStateInBothSnapshots(use: SpaceUse) {
    let reports = [1, 3].map { steps in
      budget(isQuota: false) { $0.nextSnapshotBytes = steps * Self.step }.report
    }
    let cost = reports[0].cost(of: use, bytes: 100, stateBytes: 2 * Self.step)
    // Cleaning adds no state. It passes its compressed size instead.
    guard use != .cleaning else { return #expect(cost == 2 << 20 + 2 * 4096) }
    #expect(cost >= reports[0].freeBytes - reports[1].freeBytes)
  }

  @Test func requestsInFlightCountUntilTheyAreReported() {
    let report = budget(live: log(live: 54)).report
    #expect(report.admission(of: .growth, bytes: 100, pendingBytes: 2 * Self.step) == .wait)
  }

  @Test func requestLargerThanAStepIsRejectedOnlyIfItCouldBlockTheLog() {
    let (empty, full) = (budget().report, budget(live: log(live: 58)).report)
    let (bytes, tooLarge) = (3 * Self.step, SpaceReport.Admission.tooLarge(limit: Self.step))
    #expect(empty.admission(of: .records, bytes: bytes) == tooLarge)
    #expect(empty.admission(of: .growth, bytes: bytes) == .accept)
    #expect(empty.admission(of: .deletion, bytes: bytes) == .accept)
    #expect(full.admission(of: .deletion, bytes: bytes) == tooLarge)
  }

  @Test(arguments: [(27, false), (28, true)])
  func diskHoldsTwoSnapshots(steps: Int, isFull: Bool) {
    let budget = budget(isQuota: false) {
      ($0.snapshotBytes, $0.nextSnapshotBytes) = (steps * Self.step, steps * Self.step)
    }
    #expect(budget.report.isFull == isFull && budget.liveBytes == 2 * steps * Self.step)
    #expect(budget.thresholdBytes == 54 * Self.step)
  }

  @Test func failedSnapshotPromisesNothingAndIsRepeated() {
    let budget = budget(released: 58) { $0.snapshotFailure = .noSpace }
    #expect(budget.report.admission(of: .growth, bytes: 100) == .full && budget.needsSnapshot)
  }

  @Test(arguments: [SpaceBudget.SnapshotFailure.noSpace, .other])
  func deletionsTakeTheSpaceOfASnapshotOnlyIfItDidNotFit(failure: SpaceBudget.SnapshotFailure) {
    let report = budget(released: 61) { $0.snapshotFailure = failure }.report
    #expect(
      report.admission(of: .deletion, bytes: 100) == (failure == .other ? .full : .lastResort))
  }

  @Test(arguments: [false, true])
  func lastDeletionsLeaveRoomForSmallerOnesAndForElections(isQuota: Bool) {
    let (tight, full) = (
      budget(live: log(live: 62), isQuota: isQuota).report,
      budget(live: log(live: 63), isQuota: isQuota).report
    )
    #expect(tight.admission(of: .deletion, bytes: 100) == .lastResort)
    #expect(tight.admission(of: .deletion, bytes: Self.step / 2) == .full)
    #expect(full.admission(of: .deletion, bytes: 100) == .full)
  }

  @Test(arguments: [(60.125, SpaceReport.Admission.lastResort), (60.5, .full)])
  func deletionsLeaveRoomForABlockedCleaner(used: Double, expected: SpaceReport.Admission) {
    var report = budget(live: log(live: 54, garbage: 6)) {
      $0.overheadBytes = Int((used - 60) * Double(Self.step))
    }.report
    report.assumeCleanerIsBlocked()
    #expect(report.admission(of: .deletion, bytes: 100) == expected)
    #expect(report.admission(of: .deletion, bytes: 100, mayBorrow: true) == .lastResort)
    #expect(report.admission(of: .deletion, bytes: 20_000, mayBorrow: true) == expected)
  }

  @Test(arguments: [(64, SpaceReport.Admission.full), (62, .lastResort)])
  func snapshotKeepsItsSpaceIfItFitsByMeasurement(steps: Int, expected: SpaceReport.Admission) {
    let report = budget(released: 61, isQuota: false) {
      ($0.snapshotFailure, $0.measuredCapacity) = (.noSpace, steps * Self.step)
    }.report
    #expect(report.admission(of: .deletion, bytes: 100) == expected)
  }

  @Test(arguments: [(17, false), (18, true), (59, true), (60, false)])
  func logYieldsOnlyToASnapshotThatNeedsItsSpaceAndThenFits(steps: Int, expected: Bool) {
    let budget = budget(live: log(live: 40), isQuota: false) {
      ($0.snapshotBytes, $0.measuredCapacity) = (4 * Self.step, 64 * Self.step)
    }
    #expect(budget.mustDeleteLog(forSnapshotBytes: steps * Self.step) == expected)
  }

  @Test(arguments: [(56, SpaceReport.Admission.accept), (57, .full)])
  func largeStoredReplyLeavesAStepAboveTheFloor(live: Int, expected: SpaceReport.Admission) {
    let report = budget(live: log(live: live), isQuota: false).report
    #expect(report.admission(of: .delivery, bytes: 100, stateBytes: Self.step / 2) == .accept)
    #expect(report.admission(of: .delivery, bytes: 100, stateBytes: 1088 << 10) == expected)
  }

  @Test(arguments: [(5, 4, SpaceReport.Admission.accept), (7, 4, .wait), (11, 0, .accept)])
  func cleanerWaitsBelowTheFloorForASnapshot(
    garbage: Int, released: Int, expected: SpaceReport.Admission
  ) {
    let report = budget(live: log(live: 50, garbage: garbage), released: released).report
    #expect(report.admission(of: .cleaning, bytes: Self.step / 2) == expected)
  }

  @Test func deletionBelowTheFloorLeavesRoomForTheCleaner() {
    let report = budget(live: log(live: 51), isQuota: false) {
      ($0.snapshotBytes, $0.nextSnapshotBytes) = (5 * Self.step, 5 * Self.step)
    }.report
    #expect(report.admission(of: .deletion, bytes: Self.step / 4) == .lastResort)
    #expect(
      report.admission(of: .deletion, bytes: Self.step / 2) == .tooLarge(limit: Self.step / 3))
  }

  @Test(arguments: [(56, 1, false), (56, 50, true), (54, 50, true), (52, 50, false)])
  func nearlyFullLogIsCleanedIfItsGarbageMayBeIncompressible(count: Int, ratio: Int, cleans: Bool) {
    let budget = budget(live: Array(repeating: 0.99, count: count), compression: ratio)
    #expect(budget.report.needsCleaning == cleans)
  }

  @Test(arguments: [(10, false), (60, true)])
  func overdraftLetsTheCleanerShrinkALogAboveItsQuota(live: Int, isFull: Bool) {
    let shares = log(live: live, garbage: 80 - live)
    #expect(budget(live: shares).needsOverdraft && !budget(live: log(live: 56)).needsOverdraft)
    let report = budget(live: shares) { $0.overdraftBytes = .max }.report
    #expect(report.needsCleaning && report.isFull == isFull)
    #expect(report.admission(of: .cleaning, bytes: Self.step) == .accept)
    #expect(report.admission(of: .growth, bytes: 100) == (isFull ? .full : .wait))
  }

  @Test(arguments: [1, 8]) func oversizedSegmentRaisesTheFloor(copies: Int) {
    var large = SpaceBudget.Segment(.retained, bytes: 12 * Self.step)
    (large.entryBytes, large.recordBytes) = (copies * large.bytes, large.bytes)
    let report = budget(live: log(live: 0, garbage: 38)) { $0.segments.insert(large, at: 1) }.report
    #expect(report.needsCleaning && !report.isFull)
    #expect(report.admission(of: .deletion, bytes: Self.step / 2) == .wait)
    #expect(report.admission(of: .cleaning, bytes: large.bytes) == .accept)
  }

  @Test func tailThatACrashLeftIsUsedButNotLive() {
    let budget = budget(live: log(live: 50)) {
      ($0.segments[2].bytes, $0.segments[2].emptyBytes) = (9 * Self.step, 8 * Self.step)
    }
    #expect(budget.report.freeBytes == 6 * Self.step && budget.liveBytes == 51 * Self.step)
  }

  @Test func cleaningOfAHalfFullLogWaitsUntilItGainsMuch() {
    #expect(!budget(live: log(live: 32, garbage: 18)).report.needsCleaning)
    #expect(budget(live: log(live: 32, garbage: 20)).report.needsCleaning)
  }

  @Test(
    arguments: [
      ([0.125, 0, 1, 1], nil), ([0.125, 0, 0, 1, 1], 1 << 17), ([0.9, 0.9, 0.9, 0.9], nil),
      ([1, 1, 0, 0, 0, 0], nil), ([1, 1, 0, 0, 0, 0, 0], 2 << 20),
    ] as [([Double], Int?)])
  func oldRecordsAreMovedIfThatFreesMoreThanItWrites(live: [Double], expected: Int?) {
    let budget = budget(live: live, released: 10)
    #expect(budget.recordBytesWorthMoving(slackBytes: 2 * Self.step) == expected)
  }
}
