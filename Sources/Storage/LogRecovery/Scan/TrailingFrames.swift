/// An index of the frames with valid headers after a segment's first break.
///
/// The frames are collected in one pass and queried in order of offset and ordinal. This avoids
/// searching the rest of the file again for each break.
struct TrailingFrames {
  struct FrameInfo {
    var offset: Int
    /// The frame's ordinal, or `UInt32.max` if the frame uses a newer format.
    var ordinal: UInt32
    /// The highest ordinal that this frame or any later frame records as synced.
    var durableOrdinal: UInt32
  }

  private let frames: [FrameInfo]
  /// The position of the first frame that earlier queries have not skipped.
  private var next = 0

  /// Creates an index from frames sorted by offset. On input, each `durableOrdinal` is the value
  /// from that frame's header.
  init(_ frames: [FrameInfo]) {
    var frames = frames
    var highest: UInt32 = 0
    for i in frames.indices.reversed() {
      highest = max(highest, frames[i].durableOrdinal)
      frames[i].durableOrdinal = highest
    }
    self.frames = frames
  }

  /// Returns whether a frame starts at or after `offset`.
  func containsFrame(from offset: Int) -> Bool { frames.last.map { $0.offset >= offset } ?? false }

  /// Returns the first frame at or after `offset` with an ordinal greater than `ordinal`.
  ///
  /// Neither argument may decrease between calls.
  mutating func first(from offset: Int, above ordinal: UInt32) -> FrameInfo? {
    while next < frames.count, frames[next].offset < offset || frames[next].ordinal <= ordinal {
      next += 1
    }
    return next < frames.count ? frames[next] : nil
  }
}
