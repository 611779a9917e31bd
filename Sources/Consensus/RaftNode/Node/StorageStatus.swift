// StorageStatus: what a node's log takes on its disk, for people.

public import LogFormat
import LogStorage

public struct StorageStatus: Hashable, Sendable {
  public struct Segment: Hashable, Sendable {
    /// The first entry in it.
    public var first: LogIndex
    /// The last one; one less than `first` where there is none yet.
    public var last: LogIndex
    public var bytes: Int
    public var isSealed: Bool
  }

  /// In the order of their entries.
  public var segments: [Segment]
  /// Bytes of all files of the log, prepared space included; snapshots aside.
  public var bytes: Int
  /// How often the writer has synced since the node started.
  public var syncs: Int
}

extension Node {
  package var storage: StorageStatus {
    let segments = engine.manifest.segments
    return StorageStatus(
      segments: segments.enumerated().map { i, segment in
        let next = i + 1 < segments.count ? segments[i + 1].firstIndex : engine.lastIndex + 1
        return StorageStatus.Segment(
          first: segment.firstIndex, last: next - 1, bytes: segment.seal?.size ?? segment.capacity,
          isSealed: segment.seal != nil)
      },
      bytes: engine.diskBytes, syncs: engine.syncCount)
  }
}
