/// A period in which a node is not ready and makes no progress, so that a request could wait
/// forever. A node that is catching up is not ready either, but its requests complete eventually.
package struct Outage: Sendable {
  package let readiness: Readiness
  /// The time at which the node noticed the outage.
  package let start: Duration
  /// Requests that began at or before this time have waited long enough, and must fail.
  package let cutoff: Duration

  /// The error for a request that had no effect.
  package var error: ReplicatedLogError { ReplicatedLogError(readiness) }
}
