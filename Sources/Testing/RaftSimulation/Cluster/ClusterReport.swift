// ClusterReport: what happened in histories of clusters: what faults did, and which rare things were met.

/// Something that does not happen in every history, and has to happen in some.
package enum CoveragePoint: String, Sendable, CaseIterable {
  case readOnLeader = "a read on the leader"
  case readUnderLease = "a read on a leader that asked nobody"
  case readOnFollower = "a read on a follower"
  case readForFollower = "entries read from the disk for a follower"
  case appliedFromDisk = "entries applied from the disk"
  case snapshotInstalled = "a snapshot installed"
  case snapshotGone = "a snapshot replaced while it was sent"
  case transferResumed = "a file whose transfer went on where it had broken off"
  case segmentReceived = "a sealed segment received as it lies"
  case olderSnapshot = "a damaged snapshot, and the one before it stood in"
  case unknownOutcome = "a proposal whose outcome is unknown"
  case overloaded = "a proposal refused for load"
  case truncatedSuffix = "a conflicting suffix truncated"
  case figure8 = "an entry that a majority had, and that was replaced"
  case earlierTermCommitted = "an entry of an earlier term committed by one of a later"
  case jointConfiguration = "a joint configuration"
  case jointOutlived = "a joint configuration that was left under a later leader"
  case snapshotDuringJoint = "a snapshot during a joint configuration"
  case leaderRemoved = "a leader that is no voter any more"
  case transferred = "leadership handed over"
  case learner = "a learner"
  case joined = "a member that votes since it has the log"
  case spareJoined = "a spare that came to vote"
  case wipedJoined = "a wiped member that came back as another"
  case marked = "a start of a member that may have forgotten"
  case forgot = "a member that lacked what it had acknowledged"
  case markLifted = "a member that got back what it may have forgotten"
  case damageFound = "a damaged segment, found by a running node"
  case healed = "a damaged segment that was made anew"
  case lookedUp = "entries that another member had kept"
  case snapshotForLost = "a snapshot asked for, of entries that were lost before they were applied"
  case refusedDamage = "a damaged member that was replaced"
  case fullDisk = "a node that waited for room on its disk"
  case spaceReturned = "a node that had room again, and went on"
  case closed = "a node that was stopped, and closed its log"
  case minorityAway = "a member that stayed away for ever"
  case minorityDeaf = "a member that spoke for ever, and heard nobody"
  case minorityRestless = "a member for which faults never ended"
  case stranger = "an answer of a wiped member, which did not count"

  /// In so many histories it is met.
  package var seeds: Int { self == .snapshotForLost ? 50_000 : 1 }
}

package struct ClusterReport: Sendable {
  package var seeds = 0
  /// Protocol steps.
  package var steps = 0
  /// Virtual nanoseconds.
  package var time: UInt64 = 0
  package var starts = 0
  package var elections = 0
  package var acknowledgements = 0
  /// Changes of members and transfers that were done.
  package var changes = 0
  /// Histories in which a quorum needs a member that has lost its disk: then an operator has to decide.
  package var undecidable = 0
  package private(set) var effects: [ClusterFault: Int] = [:]
  package private(set) var marks: [CoveragePoint: Int] = [:]

  package init() {}

  mutating func count(_ fault: ClusterFault, _ more: Int = 1) { effects[fault, default: 0] += more }
  mutating func reach(_ mark: CoveragePoint) { marks[mark, default: 0] += 1 }

  package mutating func add(_ other: ClusterReport) {
    seeds += other.seeds
    steps += other.steps
    time += other.time
    starts += other.starts
    elections += other.elections
    acknowledgements += other.acknowledgements
    changes += other.changes
    undecidable += other.undecidable
    effects.merge(other.effects, uniquingKeysWith: +)
    marks.merge(other.marks, uniquingKeysWith: +)
  }
}
