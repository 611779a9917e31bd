import LogFormat

/// The reason that a frame with a valid checksum cannot belong at its position in a segment.
enum FrameOrderError: Error {
  /// The ordinal exceeds the number of frames that fit in the file.
  case ordinalTooLarge
  /// The ordinal does not increase. Applies after a break, where gaps in the ordinals are allowed.
  case ordinalRegressed
  /// The ordinal does not directly follow the previous one.
  case unexpectedOrdinal
  /// The frame does not carry the checksum of the previous frame.
  case brokenChain
  /// The frame truncates to an index outside the segment.
  case truncationOutOfRange(after: LogIndex, lastIndex: LogIndex)
  /// The batch has a different group ID than the segment.
  case foreignGroup(UID)
  /// The frame's `skip` count excludes every entry in its batch.
  case allEntriesSkipped
  /// The first entry does not directly follow the end of the log.
  case unexpectedIndex(LogIndex, expected: LogIndex)
  /// The first entry has a lower term than its predecessor.
  case termRegressed(at: LogIndex)
}

extension FrameOrderError: CustomStringConvertible {
  var description: String {
    switch self {
    case .ordinalTooLarge: "frame's sequence number is too high for a file of this size"
    case .ordinalRegressed: "frame is not newer than the previous frame"
    case .unexpectedOrdinal: "frame is out of sequence"
    case .brokenChain: "frame is not chained to the previous frame's checksum"
    case .truncationOutOfRange(let index, let lastIndex):
      "truncation after index \(index) is outside the segment, which ends at \(lastIndex)"
    case .foreignGroup(let group): "batch has the foreign group ID \(group)"
    case .allEntriesSkipped: "frame skips every entry of its batch"
    case .unexpectedIndex(let index, let expected):
      "batch starts at index \(index), expected \(expected)"
    case .termRegressed(let index): "term decreases at index \(index)"
    }
  }
}
