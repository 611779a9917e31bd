// LogOpener: from a directory to a log that may be appended to: gather, decide, act.

import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery

/// Opens directories. Whoever calls `open` holds the directory's lock.
package enum LogOpener {
  /// Takes the lock of `directory`, for `open` with the same arguments.
  ///
  /// Taking it makes a file. Where there is none yet, what `open` would refuse is refused here, so
  /// that nothing is left behind in a directory that is somebody else's. What is decided here counts
  /// for nothing under the lock: `open` looks again.
  package static func lock(
    _ directory: any StorageDirectory, options: EngineOptions, group: UID? = nil,
    isMember: Bool = false, seed: UInt64
  ) throws(LogError) -> any DirectoryLock {
    try options.validate()
    do {
      if try !hasLock(directory) {
        var opening = openingOptions(options, group: group)
        opening.isMember = isMember
        _ = try plan(directory, opening, seed: seed)
      }
    } catch {
      // Who made the file in the meantime may have been changing what we looked at.
      guard try hasLock(directory) else { throw error }
    }
    do {
      return try directory.lock()
    } catch {
      throw LogError(error)
    }
  }

  private static func hasLock(_ directory: any StorageDirectory) throws(LogError) -> Bool {
    do {
      if try directory.isLocked() { return true }
      return try directory.list().contains { $0.name == DirectoryEvidence.Names.lock }
    } catch {
      throw LogError(error)
    }
  }

  /// Recovers the log in `directory`, or starts one there.
  ///
  /// - Parameters:
  ///   - directory: where the log is, or will be.
  ///   - options: sizes and modes.
  ///   - group: the group that the log must belong to; nil takes any.
  ///   - incarnation: the name of a directory that becomes a log; nil for a random one.
  ///   - isMember: true for a member of a group of several: what it may have forgotten is noted,
  ///     and a directory that has lost its vote is refused.
  ///   - seed: what names and salts are drawn from.
  ///   - reporter: Receives each finding once. Findings that prevent opening are thrown instead.
  /// - Returns: the plan that was carried out; `opened` is what the engine begins with.
  package static func open(
    _ directory: any StorageDirectory, options: EngineOptions, group: UID? = nil,
    incarnation: UID? = nil, isMember: Bool = false, seed: UInt64, reporter: StorageReporter
  ) throws(LogError) -> RecoveryPlan {
    try options.validate()
    var opening = openingOptions(options, group: group)
    opening.incarnation = incarnation
    opening.isMember = isMember
    var reported: Set<Finding> = []
    func attempt(seed: UInt64) throws(LogError) -> RecoveryPlan {
      let plan = try plan(directory, opening, seed: seed)
      // Report first: a recovery that fails or crashes may already have removed the evidence.
      for finding in plan.findings where reported.insert(finding).inserted {
        reporter.report(finding)
      }
      try execute(plan, in: directory)
      return plan
    }
    do {
      return try attempt(seed: seed)
    } catch {
      // After a sync that failed, what reads as written may not be: nothing is tried again.
      guard let reason = error.storageError, reason.isOutOfSpace, !reason.isSyncFailure,
        releaseReserve(directory)
      else { throw error }
      // Nothing that is made now may have the name or the salt of what the first attempt left.
      return try attempt(seed: seed &+ 1)
    }
  }

  private static func openingOptions(_ options: EngineOptions, group: UID?) -> RecoveryOptions {
    let segmentBytes = min(options.segmentBytes, options.segmentBytesFirst)
    return RecoveryOptions(
      group: group, segmentBytes: segmentBytes,
      copyWholeBytesMax: min(256 << 10, segmentBytes / 2), manifestRoom: options.manifestRoom)
  }

  private static func execute(
    _ plan: RecoveryPlan, in directory: any StorageDirectory
  ) throws(LogError) {
    var executor = DiskExecutor(directory: directory)
    do {
      try executor.run(plan.steps)
    } catch {
      throw LogError(error)
    }
  }

  /// What has to be done to open the directory as it is now. Only reads.
  private static func plan(
    _ directory: any StorageDirectory, _ options: RecoveryOptions, seed: UInt64
  ) throws(LogError) -> RecoveryPlan {
    do {
      var random = SplitMix64(seed: seed)
      let evidence = try DirectoryEvidence.gather(directory)
      // Others count on what a member's log holds: only its node writes to it.
      guard options.isMember || !evidence.isOfNode else {
        throw RecoveryError(
          .foreign,
          "\(directory.path) belongs to a node of a group, and was not touched: append through the node "
            + "(`raftlog serve`), or choose another directory")
      }
      return try RecoveryPlan.make(
        for: Diagnosis(evidence), in: directory, options: options, using: &random)
    } catch let error as RecoveryError {
      throw LogError(error)
    } catch let error as StorageError {
      throw LogError(error)
    } catch {
      preconditionFailure("an error of another kind: \(error)")
    }
  }

  /// Gives up the space that was kept for this; false when there is none.
  private static func releaseReserve(_ directory: any StorageDirectory) -> Bool {
    do {
      try directory.remove(DirectoryEvidence.Names.reserve)
      // A journaled file system hands the blocks out again only after that.
      try directory.sync(nil)
      return true
    } catch {
      return false
    }
  }
}
