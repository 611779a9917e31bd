/// Decides when to skip an optional action that keeps failing. The more often the action fails in a
/// row, the longer it is skipped.
///
/// A round is one opportunity to perform the action. After the first failure, one round is skipped.
/// Each further failure doubles that number, up to 64.
///
/// For example, `GroupCommitDelay` uses this type to stop delaying writes when the expected appends
/// do not arrive in time.
package struct ExponentialBackoff: Sendable {
  private static var roundsMax: Int { 64 }

  /// The number of rounds left to skip.
  package private(set) var remainingRounds = 0
  private var roundsAfterNextFailure = 1

  package init() {}

  /// Consumes one of the remaining rounds, if there is one.
  ///
  /// - Returns: Whether the caller should skip the action in this round.
  package mutating func skipRound() -> Bool {
    guard remainingRounds > 0 else { return false }
    remainingRounds -= 1
    return true
  }

  /// Records that the action failed, which causes the next rounds to be skipped. A further failure
  /// will skip twice as many rounds, up to `roundsMax`.
  package mutating func recordFailure() {
    remainingRounds = roundsAfterNextFailure
    roundsAfterNextFailure = min(roundsAfterNextFailure * 2, Self.roundsMax)
  }

  /// Records that the action succeeded. After the next failure, only one round is skipped.
  package mutating func recordSuccess() { roundsAfterNextFailure = 1 }
}
