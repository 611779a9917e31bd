package import LogFormat
package import LogIO
import LogRecovery

// Lets a cluster node control how much space the log occupies beyond its entries.
extension LogEngine {
  /// The size of the reserve and the metadata.
  package var overheadBytes: Int { reserve.bytes + manifestWriter.diskBytes + 2 * Layout.voteFile }

  /// Whether a compaction or a deletion of files is pending.
  package var isFreeingSpace: Bool { cleaner.hasWork || queue.compactsThrough != nil }

  /// Whether the log has one segment, and no space to continue in another one.
  package var isConfinedToActiveSegment: Bool {
    manifest.segments.count == 1 && !isFreeingSpace && allocator.preallocated == nil
      && !allocator.hasRequest
      && (allocator.isSuspended || segmentAllowance < options.initialSegmentBytes)
  }

  /// Measures a segment, which may be the active one.
  package func density(of segment: SegmentRecord) -> SegmentDensity {
    segment.density ?? appender.density
  }

  /// Returns the uncompressed size of the segments that have entries after `index`.
  package func entryBytes(after index: LogIndex) -> Int {
    let later = manifest.segments.reversed().prefix { ($0.end?.index ?? writtenIndex) > index }
    return later.reduce(0) { $0 + density(of: $1).entryBytes }
  }

  /// The size of the entries that are queued or being written.
  package var unwrittenBytes: Int {
    guard case .busy(_, .frame(let write, _, _, _)) = writer else { return queue.pendingBytes }
    return queue.pendingBytes + write.bytes.count
  }

  /// Sizes the segments of a standalone log for its disk.
  package mutating func limitSegments(freeBytes: UInt64) {
    let capacity = min(Int(clamping: freeBytes), SpaceBudget.unlimited) + diskBytes
    limitSegments(toBytes: SpaceBudget.stepBytes(of: capacity, atLeast: 0))
  }

  /// Applies the quota and `requiredBytes` to the segment that recovery has left active. Otherwise
  /// each crash would provide another one.
  package mutating func checkActiveSegment(
    freeBytes: UInt64, snapshot: (index: LogIndex, bytes: Int)?
  ) {
    // A segment from a larger quota must stay in use, because its successor may never fit beside it.
    let exceedsQuota = remainingQuota < 0 && appender.bytesFree <= 2 * allocator.bytesMax
    if exceedsQuota || freeBytes < requiredBytes(adding: 0, snapshot: snapshot) {
      appender.refusesEntries = true
    }
  }

  /// Returns the free space without which the driver of a standalone log must fail `job`.
  package func requiredBytes(for job: DiskJob, snapshot: (index: LogIndex, bytes: Int)?) -> Int {
    guard case .create(let name, let bytes)? = job.steps.first,
      DirectoryEvidence.FileNames.isPreallocated(name)
    else { return 0 }
    return requiredBytes(adding: bytes, snapshot: snapshot)
  }

  /// Returns the free space that a standalone log needs in order to fill its active segment and a
  /// new one of `segmentBytes`.
  ///
  /// It must still be able to truncate, to recover from a crash, and to save the successor of
  /// `snapshot`. As on a node, the state is assumed to grow by no more than the entries.
  private func requiredBytes(adding segmentBytes: Int, snapshot: (index: LogIndex, bytes: Int)?)
    -> Int
  {
    if segmentBytes > 0, segmentBytes <= allocator.exemptBytes { return 0 }
    let rest = allocator.isAwaited ? 0 : appender.bytesFree
    let truncation = min(segmentBytes, 8 * EngineOptions.segmentBytesMin)
    let recovery = max(recoveryBytes(copying: max(segmentBytes, rest)), truncation)
    guard let (index, snapshotBytes) = snapshot else { return segmentBytes + recovery }
    let written = max(index, firstIndex - 1) < writtenIndex ? bytes(after: index) : 0
    return segmentBytes + recovery + snapshotBytes + written + rest + segmentBytes
  }

  /// Returns the space beyond the reserve that recovery needs. It may copy all that is written to one
  /// segment, and it rewrites the manifests.
  private func recoveryBytes(copying bytes: Int) -> Int {
    guard reserve.bytes > 0 else { return 0 }
    let copy = max(bytes, options.initialSegmentBytes) + options.initialSegmentBytes
    return copy + manifestWriter.diskBytes - (reserve.exists ? reserve.fileBytes : 0)
  }

  /// If recovery may lack the space to copy entries, queues a sync after which it has none to copy.
  /// Later entries then need a new segment, and thus `requiredBytes`.
  package mutating func keepRecoverable(freeBytes: UInt64) throws(LogError) -> Ticket? {
    let bytes = max(appender.record.capacity, allocator.bytesMax)
    guard freeBytes < recoveryBytes(copying: bytes) else { return nil }
    finalSync = try sync()
    return finalSync
  }

  /// Whether a standalone log may free more than a regular segment once its active
  /// segment has ended. A large entry, a lowered quota or a crash can cause that.
  var rollFreesSpace: Bool {
    guard !isClusterMember else { return false }
    if hasExcessOfEmptySegments { return true }
    if appender.refusesEntries, appender.bytesFree > 2 * allocator.bytesMax { return true }
    let first = appender.record.firstIndex
    return appender.end.index < manifest.firstIndex
      ? manifest.segments.reduce(0) { $0 + $1.capacity } > allocator.bytesMax
      : appender.end.offset / 2 > allocator.bytesMax
        && (first < manifest.firstIndex || appender.end.isTruncated(from: first)
          || appender.density.isSparse)
  }

  /// Whether the ended segments of a standalone log that have no entries left waste too much space.
  private var hasExcessOfEmptySegments: Bool {
    let bytes = manifest.segments.reduce(0) { $0 + (manifest.needs($1) ? 0 : $1.capacity) }
    return !isClusterMember && bytes > options.paddingBytesMax
  }

  /// Holds back `bytes` of disk space in a file, or releases that space if `bytes` is 0.
  package mutating func setHeadroom(bytes: Int) {
    guard !isClosing, headroom.request(bytes: bytes) else { return }
    cleaner.delete(temporaryFile: Headroom.fileName)
  }

  /// Allows another attempt to create the reserve and the headroom, if one has run out of space.
  package mutating func retryReserves() {
    guard exchange(&lacksSpaceForReserves, with: false) else { return }
    reserve.resume()
    headroom.resume()
  }

  /// Limits the size of new segments, but not to less than the initial size.
  package mutating func limitSegments(toBytes bytes: Int) { allocator.limit(toBytes: bytes) }

  /// Sets whether a corrupt segment is quarantined or deleted once it has been repaired.
  package mutating func allowQuarantine(_ isAllowed: Bool) { cleaner.allowsQuarantine = isAllowed }

  /// Lets the next segment exceed the quota, if it has the initial size.
  ///
  /// A log can exceed its quota when it opens, because the quota was lowered. Before a node can
  /// compact that log, it must commit an entry and end the active segment.
  package mutating func exemptNextSegmentFromQuota() { allocator.exemptNextSegment() }

  /// Returns preallocated space to the file system, and ends the active segment so that compaction
  /// can delete it. The log continues in a segment of the initial size.
  package mutating func releaseUnusedSpace() { needsSpaceRelease = true }

  /// Performs `releaseUnusedSpace`. The writer must be idle, because its job may be activating the
  /// preallocated segment.
  mutating func startSpaceRelease() {
    needsSpaceRelease = false
    guard !isClosing else { return }
    // Queued writes that need the larger segment would only request it again.
    if allocator.preallocated?.bytes ?? 0 > options.initialSegmentBytes,
      SegmentAllocator.minimumBytes(forBatchOf: unwrittenBytes) <= options.initialSegmentBytes
    {
      discardPreallocatedSegment()
    }
    allocator.resetGrowth()
    allocator.resume()
    if !appender.isEmpty { appender.isEnding = true }
  }

  /// Drops the segments that recovery replaced with a copy, and returns whether there were any. That
  /// is allowed only after a new frame has been synced to the active segment.
  @discardableResult
  package mutating func dropSupersededSegments() -> Bool {
    appender.durableOrdinal > appender.record.durableThrough
      && manifestWriter.dropSupersededSegments()
  }

  /// Drops the segments whose entries were compacted before the segments ended, and an excess of
  /// those that truncations have emptied.
  mutating func dropCompactedSegments() {
    let (first, dropsEmpty) = (manifest.firstIndex, hasExcessOfEmptySegments)
    let compacted = manifest.segments.dropLast().filter {
      $0.end!.index < first || dropsEmpty && !manifest.needs($0)
    }
    manifestWriter.drop(compacted)
  }
}
