/// The result of verifying a node's log with `ReplicatedLog.scrub()`.
public struct ScrubReport: Hashable, Sendable {
  /// The number of segments in the log.
  public let segmentCount: Int
  /// The number of segment and snapshot files that were repaired during the scrub.
  public let repairedFileCount: Int
  /// A human-readable description of each file that is still corrupt, in the form `file: fault`.
  ///
  /// It includes corruption that was detected before this scrub, and is empty if the log is intact.
  public let corruptFiles: [String]
}

/// Tracks a node's corrupt files and the requests that wait for a scrub to finish.
struct ScrubRequests {
  /// Maps the name of each corrupt file to a description of its fault.
  private var faults: [String: String] = [:]
  private var waiters: [(repairCount: Int, reply: Reply<ScrubReport>)] = []

  var hasWaiters: Bool { !waiters.isEmpty }

  mutating func add(_ reply: Reply<ScrubReport>) { waiters.append((0, reply)) }

  mutating func recordCorruption(_ file: String, _ fault: String) { faults[file] = fault }

  mutating func recordRepair(_ file: String) {
    faults[file] = nil
    for i in waiters.indices { waiters[i].repairCount += 1 }
  }

  /// Completes all requests. Call this when all checks and repair attempts have finished.
  mutating func finish(segmentCount: Int) {
    guard !waiters.isEmpty else { return }
    let descriptions = faults.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value)" }
    for (repairCount, reply) in waiters {
      reply.succeed(
        ScrubReport(
          segmentCount: segmentCount, repairedFileCount: repairCount, corruptFiles: descriptions))
    }
    waiters = []
  }

  mutating func shutdown() {
    for (_, reply) in waiters { reply.fail(.stopped) }
    waiters = []
  }
}
