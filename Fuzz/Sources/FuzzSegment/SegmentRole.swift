import LogFormat
import LogRecovery

/// How the manifest describes the fuzzed segment.
struct SegmentRole {
  enum State {
    /// The segment is receiving appends.
    case active
    /// The segment is active, and the log was shut down cleanly.
    case closed
    /// The log has rolled over to the next segment.
    case ended
    /// The segment has ended, and the manifest records that it has a footer.
    case sealed
  }

  enum DurableOrdinal {
    case none, lastValidFrame, pastLastValidFrame
  }

  var state: State
  /// The last frame that the manifest records as durable.
  var durableOrdinal: DurableOrdinal
  /// Whether the file is one page shorter than its recorded capacity.
  var isShort: Bool

  init(byte: UInt8) {
    state =
      switch byte & 3 {
      case 0: .active
      case 1: .closed
      case 2: .ended
      default: .sealed
      }
    durableOrdinal =
      switch byte >> 2 & 3 {
      case 0, 1: .none
      case 2: .lastValidFrame
      default: .pastLastValidFrame
      }
    isShort = byte >> 4 & 7 == 1
  }

  /// Returns the manifest record for the scanned file.
  func record(_ scan: SegmentScan, footer: SegmentFooter?) -> SegmentRecord {
    var record = SegmentRecord(
      header: scan.header, capacity: scan.fileBytes + (isShort ? Layout.page : 0))
    switch durableOrdinal {
    case .none: break
    case .lastValidFrame: record.durableThrough = scan.end.ordinal
    case .pastLastValidFrame: record.durableThrough = scan.end.ordinal + 1
    }
    if state == .ended || state == .sealed { record.end = scan.end(at: scan.end.ordinal) }
    if state == .sealed {
      record.seal = SegmentSeal(size: scan.fileBytes, digest: footer?.digest ?? scan.digest)
    }
    return record
  }
}
