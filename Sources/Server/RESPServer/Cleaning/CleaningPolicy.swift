package import LogFormat
package import RaftNode

/// Decides when relocating the oldest live records frees enough space to be worth the writes.
package struct CleaningPolicy: Sendable {
  /// The space that cleaning must gain, in addition to the size of the records that it relocates.
  /// It is limited to an eighth of the disk or the quota.
  package var slackBytes = 128 << 20
  /// The size of the records in one relocation entry, unless a single record is larger.
  package var stepBytes = 1 << 20
  /// The size of the records that are selected in one scan of the streams.
  package var planBytes = 16 << 20
  package var bytesPerSecond = 64 << 20
  /// The time between two checks while there is nothing to do, and after a failure.
  package var interval = Duration.seconds(1)

  package init() {}

  /// Returns the live bytes in the shortest prefix of the log that is worth cleaning, or `nil` if
  /// there is no such prefix. A prefix consists of whole segments.
  ///
  /// - Parameter extents: The first index and live bytes of each extent, oldest first.
  package func bytesToRelocate(
    of extents: [(firstIndex: LogIndex, liveBytes: Int)], in space: LogSpace
  ) -> Int? {
    guard let first = extents.first?.firstIndex else { return nil }
    let slack = min(slackBytes, space.limitBytes / 8)
    // The less space is left, the more a node may write for each byte that it gains.
    let (amplification, gainMin) =
      switch space.pressure {
      case .none: (1, slack)
      case .low: (4, slack / 2)
      case .full: (32, slack / 16)
      }
    var remaining = extents[...]
    var (live, freed, stored, overhang, lastExtentBytes) = (0, 0, 0, 0, 0)
    for segment in space.segments where segment.lastIndex >= first {
      while let extent = remaining.first, extent.firstIndex <= segment.lastIndex {
        remaining.removeFirst()
        lastExtentBytes = extent.liveBytes
        live += extent.liveBytes
        overhang += extent.liveBytes
      }
      // A segment cannot store more than its size. The excess belongs to the last extent, which
      // continues in the next segment, or was saved by compression.
      let share = min(overhang, segment.bytes)
      overhang = min(overhang - share, lastExtentBytes)
      stored += share
      freed += segment.bytes
      let cost = stored + overhang
      if freed - cost > cost / amplification + gainMin { return live }
    }
    return nil
  }
}
