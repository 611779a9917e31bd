/// The result of verifying a node's log with `ReplicatedLog.scrub()`.
public struct ScrubReport: Hashable, Sendable {
  /// The number of segments in the log.
  public let segments: Int
  /// The number of segment and snapshot files that were repaired during the scrub.
  public let healed: Int
  /// A human-readable description of each file that is still corrupt, in the form `file: fault`.
  ///
  /// It includes corruption that was detected before this scrub, and is empty if the log is intact.
  public let damages: [String]
}

/// Tracks a node's corrupt files and the requests that wait for a scrub to finish.
struct ScrubRequests {
  /// Maps the name of each corrupt file to a description of its fault.
  private var damages: [String: String] = [:]
  private var waiting: [(repairCount: Int, reply: Reply<ScrubReport>)] = []

  var areAwaited: Bool { !waiting.isEmpty }

  mutating func add(_ reply: Reply<ScrubReport>) { waiting.append((0, reply)) }

  mutating func found(_ file: String, _ fault: String) { damages[file] = fault }

  mutating func healed(_ file: String) {
    damages[file] = nil
    for i in waiting.indices { waiting[i].repairCount += 1 }
  }

  /// Completes all requests. Call this when all checks and repair attempts have finished.
  mutating func finish(segments: Int) {
    guard !waiting.isEmpty else { return }
    let descriptions = damages.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value)" }
    for (repairCount, reply) in waiting {
      reply.succeed(ScrubReport(segments: segments, healed: repairCount, damages: descriptions))
    }
    waiting = []
  }

  mutating func end() {
    for (_, reply) in waiting { reply.fail(.stopped) }
    waiting = []
  }
}
