/// The result of one run of `RuntimeExplorer`.
package struct RuntimeRunResult: Sendable {
  /// An event that a large simulation must reach. Reports use the raw value as the label.
  package enum Event: String, Sendable, CaseIterable {
    case completed = "operations completed"
    case rejected = "operations rejected"
    case outOfMemory = "writes rejected by a memory limit"
    case unknownOutcome = "operations with an unknown outcome"
    case retry = "deduplicated requests sent again"
    case trim = "trims of a plain log"
    case failedCondition = "conditional appends rejected"
    case blockedReaderServed = "blocked readers served"
    case acknowledgement = "stream records acknowledged"
    case claim = "claims of pending records"
    case claimOfDeletedRecord = "claims of deleted records"
    case watchConflict = "transactions aborted by WATCH"
    case expiry = "keys expired"
    case recordExpiry = "idle streams emptied by age"
    case relocation = "relocation entries applied"
    case staleRelocation = "relocations that raced with a removal"
    case clientDisconnect = "clients disconnected during a request"
    case archiveChange = "objects archived or deleted"
    case deposedArchiveChange = "archive changes by deposed leaders"
    case archiveFault = "archive store faults"
    case archivePruning = "prunings of restore points"
    case archiveGap = "archives with a gap"
    case election = "elections won"
    case transfer = "leadership transfers"
    case membershipChange = "membership changes"
    case snapshot = "requested snapshots"
    case installWithRetainedEntries = "snapshots installed with retained entries"
    case crash = "process crashes"
    case powerCut = "power failures"
    case interruptedJob = "disk jobs interrupted"
    case cleanShutdown = "clean shutdowns"
    case outage = "long outages of one member"
    case fullDisk = "disks that ran out of space"
    case deletionOnFullDisks = "deletions while all disks were full"
    case slowCatchUp = "catch-ups over a slow link"
  }

  /// The time and description of the first violation, or `nil` if the run passed.
  package var violation: String?
  package var counts: [Event: Int] = [:]
  /// A hash of the times of the traced events and of the values that the clients observed.
  package var traceHash: UInt64 = 0
  /// One line of text per performed action.
  package var actionLog: [String] = []
}
