/// The clients' knowledge of one lock: a key that holds a unique token and has a TTL.
///
/// The key must not expire early by the clocks of the leaders, and must never come back.
final class LockModel {
  private struct Lease {
    /// The simulated time at which the `SET` was sent, plus the TTL. It is 0 if the log has never
    /// had the right time, which the guarantee presumes.
    let deadlineMilliseconds: Int
    var isRejected = false
    var isReleaseRequested = false
    /// The first moment at which the key was known to have held the token.
    var acquired: Moment?
    /// The first moment at which the key was known to have lost the token.
    var ended: Moment?
  }

  let key: String
  private let oracle: RuntimeOracle
  private let clocks: WallClocks
  /// The leases, indexed by token.
  private var leases: [Lease] = []

  init(_ key: String, _ oracle: RuntimeOracle, _ clocks: WallClocks) {
    (self.key, self.oracle, self.clocks) = (key, oracle, clocks)
  }

  private func fail(_ description: String) { oracle.recordViolation("key \(key): \(description)") }

  /// Returns a new token.
  func beginAcquire(ttlMilliseconds: Int) -> Int {
    let isTimeRight = !oracle.hasSlowMinority || oracle.hasReachedCorrectTime
    leases.append(Lease(deadlineMilliseconds: isTimeRight ? clocks.elapsed + ttlMilliseconds : 0))
    return leases.count - 1
  }

  /// Notes that a `SET` has had no effect.
  func reject(_ token: Int) {
    if leases[token].acquired != nil { fail("the SET of token \(token) failed, but had an effect") }
    leases[token].isRejected = true
  }

  func beginRelease(of token: Int) { leases[token].isReleaseRequested = true }

  /// Checks that the key held `token`, or did not exist, at some time since `began`.
  func observe(_ token: Int?, began: Moment) {
    for other in leases.indices where other != token { observeEnd(of: other, began: began) }
    guard let token else { return }
    guard leases.indices.contains(token), !leases[token].isRejected else {
      return fail("it holds token \(token), which no client has set")
    }
    if let ended = leases[token].ended, ended < began { fail("token \(token) has come back") }
    if leases[token].acquired == nil { leases[token].acquired = oracle.tick() }
  }

  /// Checks that the key did not hold `token` at some time since `began`.
  func observeEnd(of token: Int, began: Moment) {
    let lease = leases[token]
    guard let acquired = lease.acquired, acquired < began, lease.ended == nil else { return }
    leases[token].ended = oracle.tick()
    guard !lease.isReleaseRequested else { return }
    oracle.count(.expiry)
    let early = lease.deadlineMilliseconds - clocks.elapsed - clocks.spread
    if early > 0 { fail("token \(token) has expired at least \(early) ms early") }
  }
}
