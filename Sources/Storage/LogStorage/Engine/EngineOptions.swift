public import LogFormat

/// Determines when the log syncs entries to disk, and whether appends wait for the sync.
///
/// Acknowledged entries survive a process crash in every mode. The modes differ in how much a power
/// failure or a kernel crash can lose.
public enum SyncMode: Hashable, Sendable {
  /// Acknowledges an append after syncing it. A power failure loses no acknowledged entries.
  case always
  /// Acknowledges an append after writing it, and schedules a sync within the given interval.
  ///
  /// A power failure can lose the entries that were acknowledged since the last sync. An entry
  /// stays unsynced for at most the interval, plus the time to finish any I/O in flight and to
  /// perform the sync. The interval must be positive.
  case interval(Duration)
  /// Acknowledges an append after writing it, and schedules no sync.
  ///
  /// The log still syncs when a segment ends, on compaction, on close, and on
  /// `SegmentedLog.sync()`. A power failure can lose all entries since the last sync.
  case never
}

/// The durability settings and size limits of the storage engine.
///
/// ```swift
/// var options = LogOptions()
/// options.engine.segmentBytes = 16 << 20  // 16 MiB
/// options.engine.bytesMax = 10 << 30  // 10 GiB
/// let log = try SegmentedLog.open("data", options: options)
/// ```
///
/// All sizes are in bytes. The options are not stored on disk, so you can reopen a log with
/// different values.
public struct EngineOptions: Sendable {
  /// When the log syncs appended entries. The default is `always`.
  public var syncMode: SyncMode = .always
  /// How the log compresses new batches. The default is `automatic`.
  public var compression: Compression = .automatic
  /// The target size of a segment file, from 16 KiB to 4 GiB. The default is 64 MiB.
  ///
  /// Compaction frees space one segment at a time, so smaller segments free it sooner. A segment
  /// exceeds this size only if a single batch requires it.
  public var segmentBytes: Int = 64 << 20
  /// The size of the first segments created after opening, from 16 KiB to 4 GiB.
  ///
  /// The default is 1 MiB. Later segments grow fourfold until they reach `segmentBytes`. If
  /// `segmentBytes` is smaller than this value, the log uses `segmentBytes` from the start.
  public var initialSegmentBytes: Int = 1 << 20
  /// The number of zero bytes that the log writes ahead of small appends, up to 1 MiB. The default
  /// is 512 KiB.
  ///
  /// Later appends then overwrite initialized blocks, which halves sync latency compared with
  /// writing to preallocated, unwritten extents. A larger value makes zero fill less frequent and
  /// cheaper overall, but slows each write that includes the zeros. For example, 512 KiB adds 2 ms
  /// on a device that syncs in 0.1 ms.
  ///
  /// Zero fill applies only to `SyncMode.always`. Set this to 0 to disable it.
  public var zeroFillBytes: Int = 512 << 10
  /// The write size at or above which the log skips zero fill. The default is 32 KiB.
  ///
  /// Zero fill writes every block twice, which would halve the bandwidth available to large writes.
  public var bulkWriteBytes: Int = 32 << 10
  /// The maximum payload size of an entry, from 1 byte to 64 MiB. The default is 4 MiB.
  ///
  /// Appending a larger payload fails with `LogError.Code.entryTooLarge`. A cluster node requires at
  /// least 64 bytes.
  public var entryBytesMax: Int = 4 << 20
  /// The maximum total size of the payloads in a batch, before compression. Must be positive. The
  /// default is 1 MiB.
  ///
  /// A batch is a run of entries that are compressed and written together. An entry that exceeds
  /// this size gets its own batch. A batch is freed only as a whole, so a higher value needs a disk of
  /// 70 times that size. A cluster node uses at most the default.
  public var batchBytesMax: Int = 1 << 20
  /// The size up to which a node merges proposals. They are admitted together, and so must not exceed
  /// the step of the smallest supported disk.
  package var proposalBatchBytesMax: Int { min(batchBytesMax, 1 << 20) }
  /// The size of the write queue at which backpressure starts. Must be positive. The default is 32
  /// MiB.
  ///
  /// While the queue holds at least this many bytes, new appends wait and `SegmentedLog.tryEnqueue`
  /// returns `nil`.
  public var pendingBytesMax: Int = 32 << 20
  /// The capacity of the in-memory cache of recently written batches. The default is 1 MiB.
  ///
  /// Writes bypass the page cache, so readers at the end of the log rely on this cache to avoid
  /// disk reads. Set this to 0 to disable it. A cluster node does not use this cache.
  public var tailCacheBytesMax: Int = 1 << 20
  /// The disk quota, including preallocated space and the reserve. The default is `nil` (no quota).
  ///
  /// An append that would exceed the quota fails with `LogError.Code.quotaExceeded`. The quota must
  /// cover four initial segments, the reserve and two manifests, which is just over 6 MiB by
  /// default. Segments stop growing at a 64th of the quota or the disk, or at `initialSegmentBytes`
  /// if that is larger.
  ///
  /// Actual disk usage can be higher. The quota does not limit the data that crash recovery copies
  /// (at most one segment), the temporary file of a manifest rewrite, repair or repack, or the
  /// `quarantine/` directory, which the log never empties. A log can also exceed its quota while it
  /// frees space, by a segment of 16 KiB. A server also stores the stream records that were accepted
  /// under a larger quota, whether that was its earlier one or is that of a majority.
  public var bytesMax: Int?
  /// The padding that the log tolerates before it repacks segments. The default is 4 MiB.
  ///
  /// Each write takes at least 4 KiB. Repacking merges small batches in the background, so that the
  /// entries of an idle log take at most 1.5 times the sum of their payloads and 24 bytes each, plus
  /// this amount. Set it to `Int.max` to disable repacking.
  public var paddingBytesMax: Int = 4 << 20
  /// The time without writes after which the log counts as idle for repacking.
  package var repackIdleDelay: Duration = .seconds(5)
  /// How long the log must be idle after a sync before it writes a sync marker. Must be positive.
  /// The default is 5 ms.
  ///
  /// A sync marker is a small record which states that the preceding batches were synced. Without a
  /// marker, crash recovery cannot tell whether an invalid last batch was corrupted after it was
  /// synced or was torn by the crash.
  public var syncMarkerDelay: Duration = .milliseconds(5)

  /// The time between a sync and the update of the watermark file. Must be positive. The default is
  /// 100 ms.
  ///
  /// The watermark lets recovery detect that synced entries have disappeared from the end of the
  /// log. Entries that were synced within this interval before a crash do not have that protection.
  /// Each update costs one small write and one sync in the background.
  public var watermarkInterval: Duration = .milliseconds(100)
  /// The space that each manifest file leaves for future edits, up to 16 MiB. The default is 32
  /// KiB.
  ///
  /// The log rewrites the manifest when this space is used up.
  public var manifestPreallocationBytes: Int = 32 << 10
  /// The size of the reserve file, up to 4 GiB. The default is 2 MiB.
  ///
  /// The reserve file sets aside disk space so that the log can still be opened and compacted on a
  /// full disk. The log deletes the file if recovery or a manifest rewrite runs out of space. Set
  /// this option to 0 to disable the reserve.
  public var reserveBytes: Int = 2 << 20

  /// Creates the default options.
  public init() {}

  /// The minimum value of `segmentBytes` and `initialSegmentBytes`: 16 KiB.
  public static let segmentBytesMin = 16 << 10
  /// The maximum value of `manifestPreallocationBytes`: 16 MiB.
  ///
  /// The limit exists because recovery reads the entire manifest into memory.
  public static let manifestPreallocationBytesMax = 16 << 20
  /// The maximum value of `zeroFillBytes`: 1 MiB.
  public static let zeroFillBytesMax = 1 << 20

  /// Checks that the options are within their valid ranges. Opening a log does this automatically.
  ///
  /// - Throws: `LogError` with `invalidOptions` and a message that names the option.
  public func validate() throws(LogError) {
    guard segmentBytes >= Self.segmentBytesMin, segmentBytes <= Layout.segmentBytesMax else {
      throw LogError(
        .invalidOptions,
        "invalid segment size of \(segmentBytes) bytes; segmentBytes must be between "
          + "\(Self.segmentBytesMin) and \(Layout.segmentBytesMax)")
    }
    guard initialSegmentBytes >= Self.segmentBytesMin, initialSegmentBytes <= Layout.segmentBytesMax
    else {
      throw LogError(
        .invalidOptions,
        "invalid initial segment size of \(initialSegmentBytes) bytes; initialSegmentBytes must be "
          + "between \(Self.segmentBytesMin) and \(Layout.segmentBytesMax)")
    }
    guard batchBytesMax >= 1, pendingBytesMax >= 1, manifestPreallocationBytes >= 0,
      reserveBytes >= 0, paddingBytesMax >= 0,
      tailCacheBytesMax >= 0, syncMarkerDelay > .zero, watermarkInterval > .zero
    else {
      throw LogError(
        .invalidOptions,
        "batchBytesMax, pendingBytesMax, syncMarkerDelay and watermarkInterval must be positive; "
          + "manifestPreallocationBytes, reserveBytes, paddingBytesMax and tailCacheBytesMax must not "
          + "be negative")
    }
    if case .interval(let interval) = syncMode, interval <= .zero {
      throw LogError(
        .invalidOptions, "invalid sync interval of \(interval); the interval must be positive")
    }
    guard entryBytesMax >= 1, entryBytesMax <= Layout.entryBytesMax else {
      throw LogError(
        .invalidOptions,
        "invalid entry size limit of \(entryBytesMax) bytes; entryBytesMax must be between 1 and "
          + "\(Layout.entryBytesMax)")
    }
    guard (0...Self.zeroFillBytesMax).contains(zeroFillBytes) else {
      throw LogError(
        .invalidOptions,
        "invalid zero fill of \(zeroFillBytes) bytes; zeroFillBytes must be between 0 and "
          + "\(Self.zeroFillBytesMax)")
    }
    guard manifestPreallocationBytes <= Self.manifestPreallocationBytesMax,
      reserveBytes <= Layout.segmentBytesMax
    else {
      throw LogError(
        .invalidOptions,
        "manifestPreallocationBytes (\(manifestPreallocationBytes), limit \(Self.manifestPreallocationBytesMax)) or reserveBytes "
          + "(\(reserveBytes), limit \(Layout.segmentBytesMax)) is too large")
    }
    try validateQuota()
  }

  private func validateQuota() throws(LogError) {
    let initialBytes = min(segmentBytes, initialSegmentBytes)
    let minimum = 4 * initialBytes + reserveBytes + 2 * (manifestPreallocationBytes + Layout.page)
    if let bytesMax, bytesMax < minimum {
      throw LogError(
        .invalidOptions,
        "quota of \(bytesMax) bytes is too small; bytesMax must be at least \(minimum) to hold "
          + "four initial segments, the reserve and two manifests")
    }
  }
}
