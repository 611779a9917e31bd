import LogStorage
import Testing

@Suite struct ExponentialBackoffTests {
  @Test func skippedRoundsDoubleUpToTheLimitAndResetOnSuccess() {
    var backoff = ExponentialBackoff()
    func roundsSkippedAfterFailure() -> Int {
      backoff.recordFailure()
      var rounds = 0
      while backoff.skipRound() { rounds += 1 }
      return rounds
    }
    let rounds = (1...8).map { _ in roundsSkippedAfterFailure() }
    #expect(rounds == [1, 2, 4, 8, 16, 32, 64, 64])
    backoff.recordSuccess()
    #expect(roundsSkippedAfterFailure() == 1)
  }
}
