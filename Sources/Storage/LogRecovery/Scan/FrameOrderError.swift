import LogFormat

/// The reason that a frame with a valid checksum cannot belong at its position in a segment.
enum FrameOrderError: Error {
  /// The file is too small to hold that many frames.
  case ordinalTooLarge(UInt32, limit: UInt32)
  /// Ordinals may skip ahead after an invalid frame, but this one does not increase.
  case ordinalRegressed(UInt32, previous: UInt32)
  /// The ordinal does not directly follow the previous one.
  case unexpectedOrdinal(UInt32, expected: UInt32)
  /// The frame does not carry the checksum of the previous frame.
  case brokenChain
  /// The frame truncates to an index outside the segment.
  case truncationOutOfRange(after: LogIndex, lastIndex: LogIndex)
  /// The batch belongs to another Raft group.
  case foreignGroup(UID)
  /// The frame uses none of the entries in its batch.
  case allEntriesSkipped
  /// The first entry does not directly follow the end of the log.
  case unexpectedIndex(LogIndex, expected: LogIndex)
  /// The first entry has a lower term than its predecessor.
  case termRegressed(at: LogIndex)
}

extension FrameOrderError: CustomStringConvertible {
  var description: String {
    switch self {
    case .ordinalTooLarge(let ordinal, let limit):
      "frame \(ordinal) in a file that has room for \(limit)"
    case .ordinalRegressed(let ordinal, let previous): "frame \(ordinal) behind frame \(previous)"
    case .unexpectedOrdinal(let ordinal, let expected):
      "frame \(ordinal) where \(expected) was expected"
    case .brokenChain: "the frame is not chained to the one before it"
    case .truncationOutOfRange(let index, let lastIndex):
      "a truncation after \(index) in a log that ends at \(lastIndex)"
    case .foreignGroup(let group): "a batch of group \(group)"
    case .allEntriesSkipped: "a batch of which every entry is skipped"
    case .unexpectedIndex(let index, let expected): "index \(index) where \(expected) was expected"
    case .termRegressed(let index): "the term falls at index \(index)"
    }
  }
}
