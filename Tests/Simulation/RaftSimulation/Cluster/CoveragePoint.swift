/// A rare state that at least one run in a large search of `ClusterExplorer` must reach.
package enum CoveragePoint: String, SimulationEvent, CaseIterable {
  case readOnLeader = "leader read"
  case readUnderLease = "lease read"
  case readOnFollower = "follower read"
  case replicatedFromDisk = "entries replicated from disk"
  case appliedFromDisk = "entries applied from disk"
  case snapshotInstalled = "snapshot installed"
  case snapshotUnavailable = "snapshot unavailable during transfer"
  case transferResumed = "file transfer resumed"
  case segmentReceived = "sealed segment received"
  case segmentsRepacked = "repacked segments deleted"
  case corruptSnapshotSkipped = "corrupt snapshot skipped at startup"
  case unknownOutcome = "request ended with unknown outcome"
  case overloaded = "proposal rejected due to overload"
  case truncatedSuffix = "conflicting suffix truncated"
  case figure8 = "entry on a majority overwritten (figure 8)"
  case earlierTermCommitted = "entry from an earlier term committed"
  case jointConfiguration = "joint consensus entered"
  case jointLeftInLaterTerm = "joint consensus left in a later term"
  case snapshotDuringJoint = "snapshot during joint consensus"
  case leaderRemoved = "leader removed from the voters"
  case leadershipTransferred = "leadership transferred"
  case learner = "configuration with a learner"
  case joined = "joining member promoted"
  case standbyJoined = "standby node became a voter"
  case wipedJoined = "wiped node rejoined as a voter"
  case startedWithLossRecord = "node started with an unbounded loss record"
  case startedWithBoundedLossRecord = "node started with a bounded loss record"
  case damagedWhileRunning = "running node damaged"
  case damagedWhileStopped = "stopped node damaged"
  case damagedAfterClose = "node damaged after a clean shutdown"
  case damagedAgain = "recovered node damaged again"
  case bothManifestsDamaged = "both manifests damaged"
  case uncommittedEntryDestroyed = "uncommitted entry destroyed"
  case entriesDestroyedEverywhere = "entries destroyed on every member"
  case garbageOnSeveralNodes = "blackout left garbage on several nodes"
  case recoveredFromDamage = "node recovered from damage"
  case stoppedByCorruption = "node stopped by irreparable corruption"
  case durableEntriesLost = "durable entries lost to corruption"
  case lossRecordCleared = "loss record cleared"
  case corruptionDetected = "corruption detected by a running node"
  case segmentRepaired = "corrupt segment repaired"
  case repairEntriesSent = "entries sent to repair a peer"
  case snapshotForLostEntries = "snapshot requested to replace lost entries"
  case diskReplaced = "node replaced after losing its hard state"
  case fullDisk = "node waited for disk space"
  case survivedFullDisk = "node survived a full disk"
  case closed = "clean shutdown"
  case minorityDown = "member permanently down"
  case minoritySendOnly = "member permanently unable to receive"
  case minorityFlaky = "member permanently flaky"
  case incarnationMismatch = "incarnation mismatch detected"
  case snapshotAheadOfLog = "snapshot installed before its retained entries"
  case startedBehindSnapshot = "node started behind its snapshot"
  case snapshotInstalledBehindSnapshot = "snapshot received by a node behind its snapshot"
  case segmentReceivedBehindSnapshot = "segment received by a node behind its snapshot"
  case fullDiskBehindSnapshot = "disk full on a node behind its snapshot"
  case retainedEntriesSentForRepair = "retained entries sent to repair a peer"
  case retainedRangeRead = "retained range read from disk"
  case conditionMet = "conditional proposal committed"
  case conditionFailed = "conditional proposal rejected"

  package var seedsMin: Int? {
    switch self {
    case .snapshotForLostEntries: 50_000
    case .fullDiskBehindSnapshot: 20_000
    default: 1
    }
  }
}

/// A measure of the work that `ClusterExplorer` has done.
enum ClusterStatistic: String, SimulationEvent, CaseIterable {
  case steps = "node steps"
  case seconds = "simulated seconds"
  case elections = "elections won"
  case acknowledgements = "proposals acknowledged"
  case changes = "membership changes and leadership transfers"
  case starts = "node starts"
  /// Data loss exceeded the recovery guarantees.
  case blockedByDataLoss = "runs blocked by data loss"

  var seedsMin: Int? { nil }
}

extension EventCounts {
  mutating func count(_ fault: ClusterFault, _ amount: Int = 1) { self[fault] += amount }
  mutating func reach(_ point: CoveragePoint) { self[point] += 1 }
  mutating func tally(_ statistic: ClusterStatistic, _ amount: Int = 1) {
    self[statistic] += amount
  }
}
