import LogFormat

/// Decides when a joining member has caught up enough to become a voter (Raft dissertation 4.2.1).
///
/// Catching up proceeds in rounds. In each round, the member must apply all entries that the leader
/// had when the round started. The member is ready once it completes a round within a time limit.
/// The dissertation requires only that it stores them, but a node that cannot apply its log halts,
/// and the cluster would have gained a failed voter.
///
/// The limit starts at one election timeout, so that the new voter delays commits no longer than an
/// election would. It doubles when rounds stop getting significantly shorter, so that clusters with
/// slow disks or links can still add voters.
struct PromotionRounds {
  /// The leader's last index at the start of this round.
  private var target: LogIndex
  private var roundStart: Duration
  /// The time limit for this round.
  private var limit: Duration
  /// The duration of the previous round, or `nil` during the first round.
  private var previousDuration: Duration?

  init(to last: LogIndex, at now: Duration, within limit: Duration) {
    target = last
    roundStart = now
    self.limit = limit
  }

  /// Returns whether the member completed the round in time and is ready to vote.
  ///
  /// If `applied` reached the target too late, starts a new round that targets the leader's `last`
  /// index.
  mutating func update(_ applied: LogIndex, last: LogIndex, at now: Duration) -> Bool {
    guard applied >= target else { return false }
    let elapsed = now - roundStart
    if elapsed <= limit { return true }
    // Keep the limit as long as each round is at least 25% shorter than the previous one.
    let hasPlateaued = self.previousDuration.map { elapsed * 4 > $0 * 3 } ?? false
    self = PromotionRounds(to: last, at: now, within: hasPlateaued ? limit * 2 : limit)
    self.previousDuration = elapsed
    return false
  }
}
