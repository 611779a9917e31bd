import RaftNode

/// The result of verifying a node's log with `ReplicatedLog.scrub()`.
public struct ScrubReport: Hashable, Sendable {
  /// The number of segments in the log.
  public let segmentCount: Int
  /// The number of files that were repaired during the scrub.
  public let repairedFileCount: Int
  /// A human-readable description of each file that is still corrupt, in the form `file: fault`.
  ///
  /// It includes corruption that was detected before this scrub, and is empty if the log is intact.
  public let corruptFiles: [String]
}

/// Tracks the requests that wait for a scrub to finish.
struct ScrubRequests {
  private var waiters: [(repairCount: Int, reply: Reply<ScrubReport>)] = []

  var hasWaiters: Bool { !waiters.isEmpty }

  mutating func add(_ reply: Reply<ScrubReport>) { waiters.append((0, reply)) }

  mutating func recordRepair() {
    for i in waiters.indices { waiters[i].repairCount += 1 }
  }

  /// Completes all requests. Call this when all checks and repair attempts have finished.
  mutating func finish(segmentCount: Int, unrepaired: [DamagedFile], unchecked: String?) {
    if let unchecked, unrepaired.isEmpty {
      return fail(
        ReplicatedLogError(
          .overloaded,
          "the scrub could not read \(unchecked); check the disk and the open file limit, and retry"
        ))
    }
    let descriptions = unrepaired.map { "\($0.name): \($0.fault)" }.sorted()
    for (repairCount, reply) in waiters {
      reply.succeed(
        ScrubReport(
          segmentCount: segmentCount, repairedFileCount: repairCount, corruptFiles: descriptions))
    }
    waiters = []
  }

  mutating func shutdown() { fail(.stopped) }

  private mutating func fail(_ error: ReplicatedLogError) {
    for (_, reply) in waiters { reply.fail(error) }
    waiters = []
  }
}
