package import LogFormat
package import LogIO
package import LogRecovery
import SystemPackage

/// Locks a log directory and runs recovery on it.
package enum LogOpener {
  /// Throws if `path` is missing and `PATH.unfinished` exists. Call this before creating `path`.
  ///
  /// Development builds of `recover-quorum` write the log there and rename it. If that was
  /// interrupted, a node on `path` would bootstrap an empty cluster.
  package static func requireNoUnfinishedSibling(of path: String) throws(LogError) {
    let sibling = "\(FilePath(path).lexicallyNormalized()).unfinished"
    guard (try? POSIXDirectory(path: path)) == nil, (try? POSIXDirectory(path: sibling)) != nil
    else { return }
    throw LogError(
      .notALogDirectory,
      "a quorum recovery into \(path) did not finish; delete \(sibling) and run "
        + "`raftlog recover-quorum` again")
  }

  /// Acquires the directory lock. Call `open` with the same arguments afterward.
  ///
  /// Locking creates the `LOCK` file. If that file does not exist yet, this method first checks
  /// that `open` would accept the directory, to avoid leaving a file in an unrelated directory.
  /// `open` repeats the check under the lock.
  package static func lock(
    _ directory: any StorageDirectory, options: EngineOptions, group: UID? = nil,
    isMember: Bool = false, seed: UInt64
  ) throws(LogError) -> any DirectoryLock {
    try options.validate()
    do {
      if try !hasLockFile(directory) {
        var recoveryOptions = makeRecoveryOptions(options, group: group)
        recoveryOptions.isMember = isMember
        _ = try plan(directory, recoveryOptions, seed: seed)
      }
    } catch {
      // Findings show that the directory contains a log, which a member may be able to repair.
      let mayBeRepairable = isMember && !error.findings.isEmpty
      // Ignore the error if the lock file exists now, because the check may have raced with another
      // process that was creating the log.
      if !mayBeRepairable, try !hasLockFile(directory) { throw error }
    }
    return try LogError.wrapping { try directory.lock() }
  }

  /// Returns whether the `LOCK` file exists, or throws if the directory is unfinished.
  private static func hasLockFile(_ directory: any StorageDirectory) throws(LogError) -> Bool {
    do {
      if try directory.isLocked() { return true }
      let files = try DirectoryEvidence.listFinished(directory)
      return files.contains { $0.name == DirectoryEvidence.FileNames.lock }
    } catch {
      throw LogError(wrapping: error)
    }
  }

  /// Recovers the log in `directory`, or creates a new log. The caller must hold the directory
  /// lock.
  ///
  /// If recovery runs out of space, this method deletes the reserve and retries once. It does not
  /// retry if the operation that failed was a sync, or if it cannot delete the reserve.
  ///
  /// - Parameters:
  ///   - directory: The log's directory.
  ///   - options: The engine options.
  ///   - group: The required group ID, or `nil` to accept any.
  ///   - incarnation: The incarnation of a new log, or `nil` for a random one.
  ///   - clusterName: The cluster name of a new log.
  ///   - isMember: Whether the log belongs to a cluster node. If so, recovery writes a loss record
  ///     when acknowledged entries may be missing, and refuses to open a log that has lost its
  ///     vote.
  ///   - seed: The seed for IDs and checksum salts.
  ///   - reporter: Receives each finding once. Findings that prevent opening are thrown instead.
  ///   - validate: Can refuse the log before recovery modifies the directory.
  /// - Returns: The executed plan. Its `opened` property is the engine's initial state.
  package static func open(
    _ directory: any StorageDirectory, options: EngineOptions, group: UID? = nil,
    incarnation: UID? = nil, clusterName: ClusterName? = nil, isMember: Bool = false, seed: UInt64,
    reporter: StorageReporter, validate: (OpenedLog) throws(LogError) -> Void = { _ in }
  ) throws(LogError) -> RecoveryPlan {
    try options.validate()
    var recoveryOptions = makeRecoveryOptions(options, group: group)
    recoveryOptions.incarnation = incarnation
    recoveryOptions.clusterName = clusterName
    recoveryOptions.isMember = isMember
    return try recover(directory, seed: seed, reporter: reporter) { (seed) throws(LogError) in
      let plan = try plan(directory, recoveryOptions, seed: seed)
      try validate(plan.opened)
      return plan
    }
  }

  /// Returns the plan that `open` would execute with the default options, or throws the error with
  /// which it would refuse the directory. This method only reads, and needs no lock.
  package static func dryRun(
    _ directory: any StorageDirectory, group: UID? = nil, isMember: Bool = false
  ) throws(LogError) -> RecoveryPlan {
    var options = makeRecoveryOptions(EngineOptions(), group: group)
    options.isMember = isMember
    return try plan(directory, options, seed: dryRunSeed)
  }

  /// The seed for the UIDs in a plan that is never executed.
  package static let dryRunSeed: UInt64 = 0x6472_7920_7275_6E00

  /// Reports and executes the plan that `makePlan` returns for a seed. If the disk is full, this
  /// method deletes the reserve and calls `makePlan` once more.
  package static func recover(
    _ directory: any StorageDirectory, seed: UInt64, reporter: StorageReporter,
    makePlan: (UInt64) throws(LogError) -> RecoveryPlan
  ) throws(LogError) -> RecoveryPlan {
    var reported: Set<Finding> = []
    func attempt(seed: UInt64) throws(LogError) -> RecoveryPlan {
      let plan = try makePlan(seed)
      // Report the findings before executing the plan. If recovery fails or crashes partway, it may
      // already have removed the damage, and the next recovery could not report it.
      for finding in plan.findings where reported.insert(finding).inserted {
        // Every new member starts without a log, and reports that it has bootstrapped or joined.
        if finding.verdict == .uninitialized, plan.opened.isClusterMember { continue }
        reporter.report(finding)
      }
      var executor = DiskExecutor(directory: directory)
      try LogError.wrapping { try executor.run(plan.steps) }
      return plan
    }
    do {
      return try attempt(seed: seed)
    } catch {
      // Never retry after a failed sync: reads may return cached data that never reached the disk.
      guard let reason = error.storageError, reason.isOutOfSpace, !reason.isSyncFailure,
        releaseReserve(directory)
      else { throw error }
      // A new seed avoids reusing the UIDs and salts of files that the first attempt left.
      return try attempt(seed: seed &+ 1)
    }
  }

  package static func makeRecoveryOptions(_ options: EngineOptions, group: UID?) -> RecoveryOptions
  {
    let segmentBytes = min(options.segmentBytes, options.initialSegmentBytes)
    return RecoveryOptions(
      group: group, segmentBytes: segmentBytes,
      fullCopyBytesMax: min(256 << 10, segmentBytes / 2),
      manifestPreallocationBytes: options.manifestPreallocationBytes)
  }

  /// Scans the directory and plans its recovery, without modifying it.
  private static func plan(
    _ directory: any StorageDirectory, _ options: RecoveryOptions, seed: UInt64
  ) throws(LogError) -> RecoveryPlan {
    do {
      var random = SplitMix64(seed: seed)
      let evidence = try DirectoryEvidence.collect(directory)
      // Refuse to open a cluster node's log as a standalone log. The rest of the cluster relies on
      // its contents, so only the node may write to it.
      guard options.isMember || !evidence.belongsToNode else {
        throw LogError(
          .foreign,
          "\(directory.path) belongs to a cluster node and was not modified; only the node "
            + "(`raftlog serve` or ClusterNode) may change its log, so use that or choose another directory"
        )
      }
      return try RecoveryPlan.make(
        for: Diagnosis(evidence), in: directory, options: options, using: &random)
    } catch {
      throw LogError(wrapping: error)
    }
  }

  /// Deletes the reserve and the headroom for recovery, and returns whether that freed space.
  package static func releaseReserve(_ directory: any StorageDirectory) -> Bool {
    let names = [DirectoryEvidence.FileNames.reserve, DirectoryEvidence.FileNames.headroom]
    guard names.count(where: { (try? directory.remove($0)) != nil }) > 0 else { return false }
    do {
      // Sync the directory. A journaling file system might not reuse the freed blocks until the
      // deletion is durable.
      try directory.sync(nil)
      return true
    } catch {
      return false
    }
  }
}
