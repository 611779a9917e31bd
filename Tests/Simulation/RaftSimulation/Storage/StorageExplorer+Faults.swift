import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage

// I/O fault injection. As in SQLite's tests, a workload runs repeatedly, and the Nth disk call
// fails in the Nth run.
//
// After a fault, the log must either roll back the failed requests and continue, or become
// poisoned. Acknowledged entries must survive a process restart and a subsequent power loss.
extension StorageExplorer {
  private enum FaultKind: CaseIterable {
    case ioErrorOnce, ioErrorPersistent, diskFullOnce, diskFullPersistent, shortWrite,
      syncDropsPages
  }

  /// Runs a workload once for each combination of mutating disk call and fault kind.
  ///
  /// The process then restarts on a healthy disk with the same page cache. Acknowledged entries
  /// must be present, entries that failed for lack of space must be absent, and a subsequent power
  /// failure must not change the log.
  ///
  /// - Parameters:
  ///   - operations: The workload.
  ///   - runsSerially: Pass `false` to inject faults while other requests are pending.
  package func exploreFaults(_ operations: [StorageOperation], runsSerially: Bool = true) {
    let seed = nextRandom()
    let baseline = SimulatedDisk()
    do {
      let driver = makeDriver(baseline, options, seed: seed, runsSerially: runsSerially)
      for operation in operations { try driver.perform(operation) }
      report.repacks += driver.repacks
    } catch {
      fail(error, operations, "without a fault")
      return
    }
    for kind in FaultKind.allCases {
      for n in 1...max(calls(of: kind, on: baseline), 1) {
        guard report.failures.count < 5 else { return }
        let disk = SimulatedDisk()
        disk.faults = [fault(kind, n)]
        report.faults += 1
        do {
          let driver = makeDriver(disk, options, seed: seed, runsSerially: runsSerially)
          try runWithFaults(operations, driver)
        } catch {
          fail(error, operations, "\(kind) at call \(n)")
        }
      }
    }
  }

  private func calls(of kind: FaultKind, on disk: SimulatedDisk) -> Int {
    switch kind {
    case .ioErrorOnce, .ioErrorPersistent, .diskFullOnce, .diskFullPersistent: disk.mutationCount
    case .shortWrite: disk.writeCount
    case .syncDropsPages: disk.syncCount
    }
  }

  private func fault(_ kind: FaultKind, _ n: Int) -> SimulatedFault {
    // EIO is 5 and ENOSPC is 28 on all supported platforms.
    switch kind {
    case .ioErrorOnce: .fail(call: n, errno: 5)
    case .ioErrorPersistent: .failPersistently(from: n, errno: 5)
    case .diskFullOnce: .fail(call: n, errno: 28)
    case .diskFullPersistent: .failPersistently(from: n, errno: 28)
    case .shortWrite: .shortWrite(call: n)
    case .syncDropsPages: .syncDropsPages(call: n)
    }
  }

  private func makeDriver(
    _ disk: SimulatedDisk, _ options: EngineOptions, seed: UInt64, runsSerially: Bool
  ) -> StorageDriver {
    let driver = StorageDriver(disk: disk, options: options, seed: seed)
    driver.expectsFailures = true
    driver.runsSerially = runsSerially
    return driver
  }

  /// Runs the workload until it ends or the log fails to open, then removes the faults and checks
  /// recovery.
  private func runWithFaults(
    _ operations: [StorageOperation], _ driver: StorageDriver
  ) throws(SimulationFailure) {
    for operation in operations {
      do {
        try driver.perform(operation)
      } catch {
        // The only acceptable failure is an I/O error while opening the log.
        guard error.isIOErrorOnOpen else { throw error }
        break
      }
    }
    driver.disk.faults = []
    try checkRestart(driver)
  }

  /// Checks the log after a process restart, and again after a subsequent power loss.
  private func checkRestart(_ driver: StorageDriver) throws(SimulationFailure) {
    let disk = driver.disk
    driver.crash()
    let expectation = driver.expectation
    // After a process restart, the page cache may contain data that never reached the disk.
    let recovered = try RecoveredImage.open(disk, options: options, seed: nextRandom())
    try recovered.check(expectation, hasGarbage: false)
    // Recovery must have made everything that it kept durable, so a power loss must not change the
    // log.
    var random = SplitMix64(seed: nextRandom())
    var failure: SimulationFailure?
    var remaining = 40
    CrashImages(state: disk.state, directory: .ordered, allowsGarbage: false, exhaustiveMax: 0)
      .forEach(using: &random) { image in
        guard failure == nil, remaining > 0 else { return false }
        remaining -= 1
        report.faultImages += 1
        do throws(SimulationFailure) {
          try checkPowerLoss(image, recovered)
        } catch {
          failure = error
        }
        return true
      }
    if let failure { throw failure }
  }

  /// Checks that recovering `image` produces the same log and hard state as `before`.
  private func checkPowerLoss(_ image: DiskImage, _ before: RecoveredImage)
    throws(SimulationFailure)
  {
    let disk = SimulatedDisk(image.state)
    let after = try RecoveredImage.open(disk, options: options, seed: nextRandom())
    try after.check(
      RecoveryExpectation(logs: [before.model], hardStates: [before.hardState]), hasGarbage: false)
  }
}

// MARK: Running out of space

extension StorageExplorer {
  private enum SpaceLimit: CaseIterable {
    case quota, disk, both
  }

  /// Runs a workload three times: with a log size quota, on a small disk, and with both limits.
  ///
  /// Appends may fail until compaction frees space, but acknowledged entries must survive.
  package func exploreSpaceLimits(_ operations: [StorageOperation]) {
    for limit in SpaceLimit.allCases {
      guard report.failures.count < 5 else { return }
      var options = options
      // Use the minimum quota for this segment size, plus up to five pages.
      let segmentBytes = 4 * options.initialSegmentBytes
      let overheadBytes = options.reserveBytes + 2 * (options.manifestPreallocationBytes + 4096)
      let quota = segmentBytes + overheadBytes + Int(nextRandom() % 6) * 4096
      let capacity = segmentBytes + Int(nextRandom() % 6) * 4096
      if limit != .disk { options.bytesMax = quota }
      let disk = SimulatedDisk()
      if limit != .quota { disk.capacity = capacity }
      let driver = makeDriver(disk, options, seed: nextRandom(), runsSerially: false)
      do {
        try runWithLimitedSpace(operations, driver)
      } catch {
        fail(error, operations, "limit \(limit): quota \(quota) bytes, disk \(capacity) bytes")
      }
      report.outOfSpaceFailures += driver.outOfSpaceFailures
      report.appendsResumed += driver.appendsResumed
    }
  }

  private func runWithLimitedSpace(
    _ operations: [StorageOperation], _ driver: StorageDriver
  ) throws(SimulationFailure) {
    let disk = driver.disk
    for operation in operations {
      do {
        try driver.perform(operation)
      } catch {
        guard error.isIOErrorOnOpen, let capacity = disk.capacity else { throw error }
        // Recovery itself ran out of space. Add capacity, as an operator would. The next operation
        // reopens the log.
        disk.capacity = capacity + 2 * EngineOptions.segmentBytesMin
      }
    }
    disk.capacity = nil
    try checkRestart(driver)
  }

  /// Returns a random workload with three rounds of filling the log, compacting it and appending
  /// again.
  package func diskFillingSequence() -> [StorageOperation] {
    let filling: [StorageOperation] = [
      .large, .large, .large, .large, .large, .append, .batch, .burst,
    ]
    let between: [StorageOperation] = [.idle, .hardState, .truncate, .kill, .close, .sync]
    var operations: [StorageOperation] = []
    for _ in 0..<3 {
      for _ in 0..<16 { operations.append(filling[Int(nextRandom() % UInt64(filling.count))]) }
      operations.append(between[Int(nextRandom() % UInt64(between.count))])
      operations += [.sync, .compact, .compact, .large]
    }
    return operations + [.large, .append]
  }
}
