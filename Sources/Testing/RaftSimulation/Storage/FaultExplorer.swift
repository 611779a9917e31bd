import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO

// I/O fault injection. As in SQLite's tests, a workload runs repeatedly and its Nth call fails, for
// every N.
//
// After a fault, the log must either roll back the failed requests and continue, or become
// poisoned. Acknowledged entries must survive a process restart and a subsequent power loss.
extension StorageExplorer {
  private enum Kind: CaseIterable {
    case ioErrorOnce, ioErrorForGood, fullOnce, fullForGood, shortWrite, syncLies
  }

  /// Runs a workload once for each combination of mutating disk call and fault kind.
  ///
  /// - Parameters:
  ///   - operations: The workload.
  ///   - runsSerially: Pass `false` to inject faults while other requests are pending.
  package func exploreFaults(_ operations: [StorageOperation], finishesEach: Bool = true) {
    let seed = drawSeed()
    let baseline = SimulatedDisk()
    do {
      let driver = makeDriver(baseline, options, seed: seed, finishesEach: finishesEach)
      for operation in operations { try driver.perform(operation) }
    } catch {
      fail(error, operations, "without a fault")
      return
    }
    for kind in Kind.allCases {
      for n in 1...max(calls(of: kind, on: baseline), 1) {
        guard report.failures.count < 5 else { return }
        let disk = SimulatedDisk()
        disk.faults = [fault(kind, n)]
        report.faults += 1
        do {
          let driver = makeDriver(disk, options, seed: seed, finishesEach: finishesEach)
          try runWithFaults(operations, driver)
        } catch {
          fail(error, operations, "\(kind) at call \(n)")
        }
      }
    }
  }

  private func calls(of kind: Kind, on disk: SimulatedDisk) -> Int {
    switch kind {
    case .ioErrorOnce, .ioErrorForGood, .fullOnce, .fullForGood: disk.changes
    case .shortWrite: disk.writes
    case .syncLies: disk.syncs
    }
  }

  private func fault(_ kind: Kind, _ n: Int) -> SimulatedFault {
    // EIO is 5 and ENOSPC is 28 on all supported platforms.
    switch kind {
    case .ioErrorOnce: .fail(call: n, errno: 5)
    case .ioErrorForGood: .failForGood(from: n, errno: 5)
    case .fullOnce: .fail(call: n, errno: 28)
    case .fullForGood: .failForGood(from: n, errno: 28)
    case .shortWrite: .shortWrite(call: n)
    case .syncLies: .syncLies(call: n)
    }
  }

  private func makeDriver(
    _ disk: SimulatedDisk, _ options: EngineOptions, seed: UInt64, finishesEach: Bool
  ) -> StorageDriver {
    let driver = StorageDriver(disk: disk, options: options, seed: seed)
    driver.expectsFailures = true
    driver.finishesEach = finishesEach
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
        guard error.isRefusedOpening else { throw error }
        break
      }
    }
    driver.disk.faults = []
    try restart(driver)
  }

  /// Checks the log after a process restart, and again after a subsequent power loss.
  private func restart(_ driver: StorageDriver) throws(SimulationFailure) {
    let disk = driver.disk
    driver.crash()
    let expectation = driver.expectation
    // After a process restart, the page cache may contain data that never reached the disk.
    let recovered = try RecoveredImage.open(disk, options: options, seed: drawSeed())
    try recovered.check(expectation, hasGarbage: false)
    // Recovery must have made that data durable, so a power loss must not change the log.
    var random = SplitMix64(seed: drawSeed())
    var failure: SimulationFailure?
    var remaining = 40
    CrashImages(state: disk.state, directory: .ordered, garbage: false, exhaustiveMax: 0)
      .forEach(using: &random) { image in
        guard failure == nil, remaining > 0 else { return false }
        remaining -= 1
        report.faultStates += 1
        do throws(SimulationFailure) {
          try recheck(image, recovered)
        } catch {
          failure = error
        }
        return true
      }
    if let failure { throw failure }
  }

  /// Checks that recovering `image` produces the same log and hard state as `before`.
  private func recheck(_ image: DiskImage, _ before: RecoveredImage) throws(SimulationFailure) {
    let disk = SimulatedDisk(image.state)
    let after = try RecoveredImage.open(disk, options: options, seed: drawSeed())
    try after.check(
      Expectation(logs: [before.model], hardStates: [before.hardState]), hasGarbage: false)
  }
}

// MARK: Running out of space

extension StorageExplorer {
  private enum Limit: CaseIterable {
    case cap, disk, both
  }

  /// Runs a workload three times: with a log size quota, on a small disk, and with both limits.
  ///
  /// Appends may fail until compaction frees space, but acknowledged entries must survive.
  package func exploreSpace(_ operations: [StorageOperation]) {
    for limit in Limit.allCases {
      guard report.failures.count < 5 else { return }
      var options = options
      // Use the minimum quota for this segment size, plus up to five pages.
      let segmentBytes = 4 * options.segmentBytesFirst
      let overheadBytes = options.reserveBytes + 2 * (options.manifestRoom + 4096)
      let quota = segmentBytes + overheadBytes + Int(drawSeed() % 6) * 4096
      let capacity = segmentBytes + Int(drawSeed() % 6) * 4096
      if limit != .disk { options.bytesMax = quota }
      let disk = SimulatedDisk()
      if limit != .cap { disk.capacity = capacity }
      let driver = makeDriver(disk, options, seed: drawSeed(), finishesEach: false)
      do {
        try runInLittleSpace(operations, driver)
      } catch {
        fail(error, operations, "limit \(limit): quota \(quota) bytes, disk \(capacity) bytes")
      }
      report.failuresForSpace += driver.failuresForSpace
      report.appendsResumed += driver.appendsResumed
    }
  }

  private func runInLittleSpace(
    _ operations: [StorageOperation], _ driver: StorageDriver
  ) throws(SimulationFailure) {
    let disk = driver.disk
    for operation in operations {
      do {
        try driver.perform(operation)
      } catch {
        guard error.isRefusedOpening, let capacity = disk.capacity else { throw error }
        // Recovery itself ran out of space. Add capacity, as an operator would. The next operation
        // reopens the log.
        disk.capacity = capacity + 2 * EngineOptions.segmentBytesMin
      }
    }
    disk.capacity = nil
    try restart(driver)
  }

  /// Returns a random workload with three rounds of filling the log, compacting it and appending
  /// again.
  package func spaceSequence() -> [StorageOperation] {
    let filling: [StorageOperation] = [
      .large, .large, .large, .large, .large, .append, .batch, .burst,
    ]
    let between: [StorageOperation] = [.idle, .hardState, .truncate, .kill, .close, .sync]
    var operations: [StorageOperation] = []
    for _ in 0..<3 {
      for _ in 0..<16 { operations.append(filling[Int(drawSeed() % UInt64(filling.count))]) }
      operations.append(between[Int(drawSeed() % UInt64(between.count))])
      operations += [.sync, .compact, .compact, .large]
    }
    return operations + [.large, .append]
  }
}
