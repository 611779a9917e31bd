import LogFormat
import LogIO
import LogRecovery

/// Tracks the hard state and the loss record, which share the two vote files.
///
/// Invariants:
/// - The requested term never decreases.
/// - `stored` changes only after both files are synced.
/// - Each write has a higher generation than the last, so recovery can identify the newer copy.
struct HardStateStore: ~Copyable {
  /// The values that one write stores together.
  struct Contents {
    var hardState: HardState
    var lossRecord: LossRecord?
    var isSoleVoter: Bool
  }

  /// The contents that are durable in both files.
  private(set) var stored: Contents
  /// The contents that the files will have after all queued writes. A request changes one value,
  /// but each write stores all of them.
  private var requested: Contents
  private var generation: UInt64
  /// The generation of the last write that succeeded in both files.
  private(set) var durableGeneration: UInt64
  /// Whether a vote file is damaged, so that the next write must replace both files.
  private(set) var needsRewrite = false
  let isClusterMember: Bool
  private let clusterName: ClusterName?

  init(_ opened: OpenedLog) {
    let contents = Contents(
      hardState: opened.hardState, lossRecord: opened.lossRecord, isSoleVoter: opened.isSoleVoter)
    stored = contents
    requested = contents
    generation = opened.voteGeneration
    durableGeneration = opened.voteGeneration
    isClusterMember = opened.isClusterMember
    clusterName = opened.clusterName
  }

  /// Validates a new hard state and returns the contents to queue for writing.
  mutating func request(_ state: HardState) throws(LogError) -> Contents {
    guard state.term >= requested.hardState.term else {
      throw LogError(
        .termRegressed,
        "cannot save term \(state.term): it is lower than the current term "
          + "\(requested.hardState.term)")
    }
    guard state.term <= Layout.indexMax else {
      throw LogError(.outOfRange, "term \(state.term) exceeds the maximum of \(Layout.indexMax)")
    }
    requested.hardState = state
    return requested
  }

  /// Sets or clears the loss record and returns the contents to queue for writing.
  mutating func request(lossRecord: LossRecord?) -> Contents {
    requested.lossRecord = lossRecord
    return requested
  }

  /// Returns the contents to queue for writing, or `nil` if they are unchanged.
  mutating func request(isSoleVoter: Bool) -> Contents? {
    exchange(&requested.isSoleVoter, with: isSoleVoter) == isSoleVoter ? nil : requested
  }

  /// Returns the steps that store `contents`. Only one such write may be in flight.
  ///
  /// The first vote file is synced before the second is written, so a crash can tear at most one of
  /// them. The second file is also synced before the request completes. If either file is lost
  /// later, the other still has the vote, so the node cannot vote twice in the same term.
  func steps(storing contents: Contents, group: UID, incarnation: UID, manifestEdit: UInt64)
    -> [DiskStep]
  {
    var vote = VoteFile(
      generation: generation + 1, state: contents.hardState, incarnation: incarnation, group: group,
      lossRecord: contents.lossRecord, isClusterMember: isClusterMember,
      manifestEdit: isClusterMember ? manifestEdit : 0, clusterName: clusterName)
    vote.isSoleVoter = contents.isSoleVoter
    if needsRewrite { return RecoveryPlan.replaceVotes(named: VoteFile.names, with: vote) }
    return RecoveryPlan.overwriteVotes(with: vote)
  }

  /// Records that `contents` are durable in both files.
  mutating func didStore(_ contents: Contents) {
    stored = contents
    generation += 1
    durableGeneration = generation
  }

  mutating func requestRewrite() { needsRewrite = true }

  /// Ends a rewrite. A failed rewrite also uses up its generation, because it may have replaced one
  /// of the files.
  mutating func didRewrite(succeeded: Bool) {
    needsRewrite = false
    generation += 1
    if succeeded { durableGeneration = generation }
  }
}
