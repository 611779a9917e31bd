import LogFormat
import LogRecovery

/// How the manifest describes the fuzzed segment.
struct SegmentRole {
  enum Place {
    /// The segment is receiving appends.
    case active
    /// The segment is active, and the log was shut down cleanly.
    case closed
    /// The log has rolled over to the next segment.
    case ended
    /// The segment has ended, and the manifest records that it has a footer.
    case sealed
  }

  enum Mark {
    case none, chain, chainAndOneMore
  }

  var place: Place
  /// The last frame that the manifest records as durable.
  var mark: Mark
  /// Whether the file is one page shorter than its recorded capacity.
  var isShort: Bool

  init(byte: UInt8) {
    place =
      switch byte & 3 {
      case 0: .active
      case 1: .closed
      case 2: .ended
      default: .sealed
      }
    mark =
      switch byte >> 2 & 3 {
      case 0, 1: .none
      case 2: .chain
      default: .chainAndOneMore
      }
    isShort = byte >> 4 & 7 == 1
  }

  /// Returns the manifest record for the scanned file.
  func record(_ scan: SegmentScan, footer: SegmentFooter?) -> SegmentRecord {
    var record = SegmentRecord(
      header: scan.header, capacity: scan.fileBytes + (isShort ? Layout.page : 0))
    switch mark {
    case .none: break
    case .chain: record.durableThrough = scan.end.ordinal
    case .chainAndOneMore: record.durableThrough = scan.end.ordinal + 1
    }
    if place == .ended || place == .sealed { record.end = scan.end(at: scan.end.ordinal) }
    if place == .sealed {
      record.seal = SegmentSeal(size: scan.fileBytes, digest: footer?.digest ?? scan.digest)
    }
    return record
  }
}
