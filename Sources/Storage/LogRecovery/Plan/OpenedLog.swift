// OpenedLog: what an engine starts from, and the sizes that opening depends on. Values.

package import LogFormat

/// The segment that is being written.
package struct ActiveSegment: Sendable {
  package var record: SegmentRecord
  /// The end of the last frame; `index` and `term` are the log's last.
  package var end: SegmentEnd
  /// Every frame up to here is durable.
  package var durableOrdinal: UInt32
  package var batches: [BatchLocation]
  /// CRC32C of the file up to `end`.
  package var digest: UInt32

  package init(
    record: SegmentRecord, end: SegmentEnd, durableOrdinal: UInt32, batches: [BatchLocation],
    digest: UInt32
  ) {
    self.digest = digest
    self.record = record
    self.end = end
    self.durableOrdinal = durableOrdinal
    self.batches = batches
  }
}

/// Where the manifest's next edit goes.
package struct ManifestPosition: Hashable, Sendable {
  /// The number of the last edit.
  package var number: UInt64
  /// Its checksum.
  package var checksum: UInt32
  /// The byte behind it.
  package var end: Int
  /// Bytes of the file, zeros included.
  package var fileBytes: Int

  package init(number: UInt64, checksum: UInt32, end: Int, fileBytes: Int) {
    self.number = number
    self.checksum = checksum
    self.end = end
    self.fileBytes = fileBytes
  }
}

/// A log that is ready to be appended to, once the plan's steps are done.
package struct OpenedLog: Sendable {
  package var manifest: ManifestState
  package var manifestPosition: ManifestPosition
  package var hardState: HardState
  /// Set if the directory may have lost something that it acknowledged.
  package var mark: LossRecord?
  package var voteGeneration: UInt64
  package var active: ActiveSegment
  /// No file of the log was ever numbered higher.
  package var lastSequence: UInt64
  package var boot: Boot
  /// Bytes that the file has that keeps space in reserve; nil if it is not there.
  package var reserveBytes: Int?
  /// Dropped files that the plan removes.
  package var removed: [SegmentName] = []
  /// True for the directory of a node of a group.
  package var isClusterMember = false
}

/// Sizes that opening depends on, in bytes.
package struct RecoveryOptions: Sendable {
  /// The group that the log must belong to; nil takes whichever it is, or a random new one.
  package var group: UID?
  /// The name that a directory gets which becomes a log; nil for a random one.
  package var incarnation: UID?
  /// True for the log of a member of a group: what it may have forgotten is noted with its vote before
  /// anything is cut, and one that has lost its vote is not opened.
  package var isMember = false
  /// Zeros of the segment that opening starts, and at least the room behind what it copies.
  package var segmentBytes: Int
  /// A segment that has at most this much to keep is copied whole, so that a crash loop leaves one
  /// small segment and not one a crash.
  package var copyWholeBytesMax: Int
  /// Room for edits behind a rewritten manifest.
  package var manifestRoom: Int

  package init(
    group: UID? = nil, segmentBytes: Int = 1 << 20, copyWholeBytesMax: Int = 256 << 10,
    manifestRoom: Int = 32 << 10
  ) {
    self.group = group
    self.segmentBytes = segmentBytes
    self.copyWholeBytesMax = copyWholeBytesMax
    self.manifestRoom = manifestRoom
  }
}
