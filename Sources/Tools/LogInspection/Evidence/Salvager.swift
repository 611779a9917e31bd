import LogFormat
import LogIO
import LogRecovery
import RaftNode

/// Finds the entries that a normal read skips.
///
/// It takes them from `SurvivingLog`. In a cluster member's log, an index and a term identify an
/// entry, so `recover-quorum` can also use copies that are not part of the log, such as skipped or
/// compacted entries. These fill the remaining gaps.
struct Salvager {
  private var log: SurvivingLog
  private let recovery: QuorumRecovery?

  init(_ inspection: Inspection) {
    log = SurvivingLog(inspection.diagnosis, in: inspection.directory)
    // The other entries must be exported even if `recover-quorum` refuses the directory.
    let isStoppedNode = inspection.isNode && !inspection.isLive
    recovery = isStoppedNode ? try? QuorumRecovery(from: inspection.directory) : nil
  }

  var hasSegments: Bool { log.firstIndex != nil }

  /// The lowest index that `read` can return.
  var firstIndex: LogIndex {
    let first = log.firstIndex ?? .max
    guard let recovery, recovery.last > recovery.boundary else { return first }
    return min(first, recovery.boundary.index + 1)
  }

  /// Passes the salvageable entries in `range` to `visit`, in index order.
  mutating func read(_ range: ClosedRange<LogIndex>, into visit: ([Entry]) throws -> Void) throws {
    var next = range.lowerBound
    try log.read(range) { [recovery] entry in
      if entry.index > next { try recovery?.read(next...entry.index - 1, into: visit) }
      try visit([entry])
      next = entry.index + 1
    }
    if next <= range.upperBound { try recovery?.read(next...range.upperBound, into: visit) }
  }
}
