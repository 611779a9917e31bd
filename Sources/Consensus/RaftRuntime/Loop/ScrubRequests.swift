import LogFormat
import LogRecovery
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
///
/// A scrub in progress may have missed new damage, so requests that arrive meanwhile share the next.
struct ScrubRequests {
  static let remedyForMissing =
    "replace this member; if no member has the entries, trim them or delete their records"

  private var waiters: [(repairCount: Int, reply: Reply<ScrubReport>)] = []
  /// The number of waiters, from the first, that the scrub in progress answers.
  private var runningCount = 0

  var isRunning: Bool { runningCount > 0 }

  mutating func add(_ reply: Reply<ScrubReport>) { waiters.append((0, reply)) }

  /// Returns whether the caller must start a scrub.
  mutating func startNext() -> Bool {
    guard !isRunning else { return false }
    runningCount = waiters.count
    return isRunning
  }

  mutating func recordRepair() {
    for i in waiters.indices { waiters[i].repairCount += 1 }
  }

  /// Answers the scrub's requests. Call this when all checks and repair attempts have finished.
  mutating func finish(
    segmentCount: Int, unrepaired: [DamagedFile], missing: ClosedRange<LogIndex>?,
    unchecked: String?
  ) {
    let finished = waiters.prefix(runningCount)
    waiters.removeFirst(exchange(&runningCount, with: 0))
    var descriptions = unrepaired.map { "\($0.name): \($0.fault)" }.sorted()
    if let missing {
      descriptions.append(
        "snapshot-*: the state retains \(RangeFormat.entries(missing)), which the log lacks "
          + "(unless the node is catching up, \(Self.remedyForMissing))")
    }
    for (repairCount, reply) in finished {
      if let unchecked, descriptions.isEmpty {
        reply.fail(
          ReplicatedLogError(
            .overloaded,
            "the scrub could not read \(unchecked); check the disk and the open file limit, and retry"
          ))
      } else {
        reply.succeed(
          ScrubReport(
            segmentCount: segmentCount, repairedFileCount: repairCount, corruptFiles: descriptions))
      }
    }
  }

  mutating func shutdown() {
    for (_, reply) in waiters { reply.fail(.stopped) }
    (waiters, runningCount) = ([], 0)
  }
}
