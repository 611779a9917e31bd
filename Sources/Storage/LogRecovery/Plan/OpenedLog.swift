package import LogFormat

/// The state of the segment that receives appends.
package struct ActiveSegment: Sendable {
  package var record: SegmentRecord
  /// The position just past the last frame, together with the log's last index and term.
  package var end: SegmentEnd
  /// The ordinal through which all frames are durable.
  package var durableOrdinal: UInt32
  package var batches: [BatchLocation]
  /// The CRC32C of the file up to `end`.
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

/// The position at which the next manifest edit is appended.
package struct ManifestPosition: Hashable, Sendable {
  /// The number of the last edit.
  package var number: UInt64
  /// The checksum of the last edit.
  package var checksum: UInt32
  /// The byte offset just past the last edit.
  package var end: Int
  /// The file size, including the zero-filled space for future edits.
  package var fileBytes: Int

  package init(number: UInt64, checksum: UInt32, end: Int, fileBytes: Int) {
    self.number = number
    self.checksum = checksum
    self.end = end
    self.fileBytes = fileBytes
  }
}

/// The state of a log after its recovery plan has run. The log engine starts from this state.
package struct OpenedLog: Sendable {
  package var manifest: ManifestState
  package var manifestPosition: ManifestPosition
  package var hardState: HardState
  /// Set if this node may have lost acknowledged entries.
  package var lossRecord: LossRecord?
  package var voteGeneration: UInt64
  package var active: ActiveSegment
  /// The highest segment sequence number in use.
  package var lastSequence: UInt64
  package var boot: Boot
  /// The size of the reserve file, or `nil` if it does not exist.
  package var reserveBytes: Int?
  /// The dropped segments whose files the plan deletes.
  package var removed: [SegmentName] = []
  package var isClusterMember = false
  /// The newest valid record that recovery found in the watermark file.
  package var watermark: WatermarkRecord?
  package var clusterName: ClusterName?
  package var isSoleVoter = false
}

/// Options for recovering or creating a log.
package struct RecoveryOptions: Sendable {
  /// The required group ID. If `nil`, an existing log may have any ID and a new log gets a random
  /// ID.
  package var group: UID?
  /// The incarnation for a new log, or `nil` to choose it at random.
  package var incarnation: UID?
  /// The cluster name for a new log.
  package var clusterName: ClusterName?
  /// Whether the log belongs to a cluster member.
  ///
  /// A member writes a loss record before discarding entries that it may have acknowledged, and
  /// refuses to open if its vote is lost.
  package var isMember = false
  /// The minimum size of a segment that recovery creates. At least a quarter of this size is left
  /// free after any copied batches.
  package var segmentBytes: Int
  /// The size limit for copying the entire active segment. If its durable frames total at most this
  /// many bytes, recovery copies them along with the tail.
  ///
  /// A full copy lets the old segment be dropped, so a crash loop does not add one small segment
  /// per crash.
  package var fullCopyBytesMax: Int
  /// The space reserved for future edits in a rewritten manifest.
  package var manifestPreallocationBytes: Int

  package init(
    group: UID? = nil, segmentBytes: Int = 1 << 20, fullCopyBytesMax: Int = 256 << 10,
    manifestPreallocationBytes: Int = 32 << 10
  ) {
    self.group = group
    self.segmentBytes = segmentBytes
    self.fullCopyBytesMax = fullCopyBytesMax
    self.manifestPreallocationBytes = manifestPreallocationBytes
  }
}
