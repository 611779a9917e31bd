import LogFormat
import LogIO
import LogRecovery

/// A segment file that has been created ahead of use and is not part of the log yet.
struct PreallocatedSegment: Hashable, Sendable {
  let name: String
  let bytes: Int
}

/// Sizes, preallocates and numbers new segments.
///
/// Segments start small and grow fourfold with each roll, up to the configured size.
///
/// Invariants:
/// - At most one preallocated segment is requested or ready.
/// - File numbers and sequence numbers are not reused, even after a failed attempt.
struct SegmentAllocator: ~Copyable {
  private enum State {
    case idle
    /// A file is requested in advance, while the active segment still has space.
    case requested(bytes: Int)
    /// The writer is blocked until a file is ready.
    case awaited(bytes: Int)
    case ready(PreallocatedSegment)
  }

  private var state = State.idle
  /// Whether the allocator has stopped creating files in advance because a preallocation failed. It
  /// still creates a file when the writer cannot continue without a new segment.
  private(set) var isSuspended = false
  private var nextFileNumber: UInt64 = 1
  private var nextSegmentBytes: Int
  private let initialSegmentBytes: Int
  private let segmentBytesMax: Int
  /// A further limit that follows the capacity of the disk.
  private var bytesLimit = Int.max
  /// The size up to which the next segment is exempt from the quota.
  private(set) var exemptBytes = 0
  private var lastSequence: UInt64
  private var random: SplitMix64

  init(options: EngineOptions, lastSequence: UInt64, seed: UInt64) {
    initialSegmentBytes = min(options.segmentBytes, options.initialSegmentBytes)
    nextSegmentBytes = initialSegmentBytes
    // Compaction deletes only entire segments, so they must be a small part of the quota.
    let step = SpaceBudget.stepBytes(of: options.bytesMax ?? .max, atLeast: 0)
    segmentBytesMax = min(options.segmentBytes, max(step, initialSegmentBytes))
    self.lastSequence = lastSequence
    random = SplitMix64(seed: seed)
  }

  /// The file that is ready to become the next segment.
  var preallocated: PreallocatedSegment? {
    if case .ready(let segment) = state { segment } else { nil }
  }

  /// Whether a file is requested and not ready yet.
  var hasRequest: Bool { requestedBytes != nil }

  /// Whether the writer is blocked on the requested file.
  var isAwaited: Bool { if case .awaited = state { true } else { false } }

  /// Whether a file may be requested in advance, before the writer needs it.
  var canRequestAhead: Bool { if case .idle = state { !isSuspended } else { false } }

  private var requestedBytes: Int? {
    switch state {
    case .requested(let bytes), .awaited(let bytes): bytes
    case .idle, .ready: nil
    }
  }

  // MARK: Sizing

  /// Returns the size of the smallest segment that holds a batch, a sync marker and a footer.
  static func minimumBytes(forBatchOf bytes: Int) -> Int {
    Layout.segmentHeader + bytes + Layout.page + SegmentFooter.size(termRuns: 3, batches: 2)
  }

  mutating func resetGrowth() { nextSegmentBytes = min(nextSegmentBytes, initialSegmentBytes) }

  /// Reduces the size of the next segment after a lack of space, and returns whether it was larger.
  ///
  /// The log cannot do without an exempt segment, so that can be very small.
  mutating func shrink() -> Bool {
    let isEssential = exemptBytes > 0 && isAwaited && nextSegmentBytes <= initialSegmentBytes
    let bytes = min(
      nextSegmentBytes, isEssential ? min(exemptBytes, 16 * Layout.page) : initialSegmentBytes)
    return exchange(&nextSegmentBytes, with: bytes) > bytes
  }

  /// The current size limit of a segment.
  var bytesMax: Int { min(segmentBytesMax, bytesLimit) }

  /// Keeps the next segment in proportion to a log that is small once its padding is removed.
  mutating func limitGrowth(toLogOf bytes: Int) {
    let limit = max(16 * initialSegmentBytes, Layout.roundUpToPage(bytes))
    nextSegmentBytes = min(nextSegmentBytes, limit)
  }

  /// Exempts the next segment from the quota, if it has at most `bytes` and the initial size.
  mutating func exemptNextSegment(upTo bytes: Int = .max) {
    exemptBytes = max(exemptBytes, min(bytes, initialSegmentBytes))
  }

  /// Limits the size of later segments, but not to less than `initialSegmentBytes`.
  mutating func limit(toBytes bytes: Int) {
    bytesLimit = max(bytes / Layout.page * Layout.page, initialSegmentBytes)
    nextSegmentBytes = min(nextSegmentBytes, bytesLimit)
  }

  // MARK: Preallocation

  /// Requests a file for the next segment before the writer needs it. Does nothing if
  /// `canRequestAhead` is `false` or the file would be larger than `allowance`, the remaining quota
  /// in bytes.
  mutating func requestAhead(allowance: Int) {
    if canRequestAhead, allowance >= nextSegmentBytes {
      state = .requested(bytes: nextSegmentBytes)
    }
  }

  /// Requests a file for a blocked writer. The size starts at `nextSegmentBytes` and is halved
  /// until it fits in `allowance`, but is never less than `minimumBytes`.
  ///
  /// This replaces any earlier request, because the allowance may have shrunk in the meantime. Call
  /// this method only if `preallocated` is `nil`.
  ///
  /// - Returns: `false`, without any change, if even `minimumBytes` exceeds the allowance.
  mutating func requestNow(minimumBytes: Int, allowance: Int) -> Bool {
    var bytes = max(nextSegmentBytes, minimumBytes)
    while bytes > allowance, bytes > minimumBytes { bytes = max(bytes / 2, minimumBytes) }
    guard bytes <= allowance else { return false }
    state = .awaited(bytes: bytes)
    return true
  }

  /// Withdraws the request, if there is one. If a job is already creating the file, the file still
  /// becomes available as `preallocated`.
  mutating func cancelRequest() {
    if hasRequest { state = .idle }
  }

  mutating func nextTask() -> BackgroundTask? {
    guard let bytes = requestedBytes else { return nil }
    let name = DirectoryEvidence.FileNames.preallocated(nextFileNumber)
    nextFileNumber += 1
    // This sync is not needed for correctness. Persisting the allocation now shortens the sync that
    // activates the segment, during which appends are blocked.
    return BackgroundTask(
      work: .preallocate(PreallocatedSegment(name: name, bytes: bytes)),
      steps: [.create(name, zeros: bytes), .sync(name), .close(name)])
  }

  mutating func didPreallocate(_ segment: PreallocatedSegment) {
    state = .ready(segment)
    isSuspended = false
  }

  /// Withdraws the request and stops requesting files in advance.
  mutating func didFailToPreallocate() {
    state = .idle
    isSuspended = true
  }

  /// Allows files to be requested in advance again, after disk space was freed.
  mutating func resume() { isSuspended = false }

  /// Gives up the preallocated file, if there is one, and returns it for deletion.
  mutating func discardPreallocated() -> PreallocatedSegment? {
    guard let segment = preallocated else { return nil }
    state = .idle
    return segment
  }

  /// Records that the preallocated file has become the active segment.
  mutating func didActivate() {
    state = .idle
    exemptBytes = 0
    nextSegmentBytes = min(bytesMax, max(nextSegmentBytes * 4, initialSegmentBytes))
  }

  // MARK: Numbering

  /// Returns a header with the next sequence number, a random salt and a UID unused in `manifest`.
  mutating func makeHeader(
    purpose: SegmentPurpose, firstIndex: LogIndex, previousTerm: Term, in manifest: ManifestState
  ) -> SegmentHeader {
    lastSequence += 1
    return SegmentHeader(
      purpose: purpose, group: manifest.group, uid: manifest.freshUID(using: &random),
      salt: random.next(), sequence: lastSequence, firstIndex: firstIndex,
      previousTerm: previousTerm)
  }

  /// Returns the local sequence number for a segment received from another node.
  ///
  /// The result differs from the sender's sequence number, which stays in `header`. A received file
  /// can therefore be recognized by the mismatch between its name and its header.
  mutating func nextSequence(adopting header: SegmentHeader) -> UInt64 {
    lastSequence += 1
    if lastSequence == header.sequence { lastSequence += 1 }
    return lastSequence
  }
}
