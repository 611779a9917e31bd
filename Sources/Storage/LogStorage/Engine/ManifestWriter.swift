import LogBuffers
import LogFormat
import LogIO
import LogRecovery

/// A prepared manifest edit: the steps that write it, and the manifest that results.
struct ManifestUpdate {
  let state: ManifestState
  fileprivate let position: ManifestPosition
  let steps: [DiskStep]
  /// The pending changes that this edit records.
  fileprivate var flushed = PendingManifestChanges()
}

/// Changes to segments that the manifest does not record yet.
private struct PendingManifestChanges {
  /// Ended segments whose footers are durable.
  var sealed: [(uid: UID, seal: SegmentSeal)] = []
  /// Dropped segments whose files are gone.
  var deleted: [SegmentName] = []
  /// Segments to drop because their entries were compacted or copied to a new segment.
  var superseded: [UID] = []
  /// Whether a manifest file is damaged, so that the edit must replace both files.
  var needsRewrite = false
  var hasSavedSnapshot = false

  var isEmpty: Bool {
    sealed.isEmpty && deleted.isEmpty && superseded.isEmpty && !needsRewrite && !hasSavedSnapshot
  }

  mutating func subtract(_ other: Self) {
    let sealedUIDs = Set(other.sealed.map(\.uid))
    sealed.removeAll { sealedUIDs.contains($0.uid) }
    deleted.removeAll { other.deleted.contains($0) }
    superseded.removeAll { other.superseded.contains($0) }
    if other.needsRewrite { needsRewrite = false }
    if other.hasSavedSnapshot { hasSavedSnapshot = false }
  }
}

/// Owns the manifest, encodes edits to it, and collects changes that can wait for a later edit.
///
/// `prepare` does not modify the writer. An update takes effect when it is passed to `commit`, so a
/// failed job needs no rollback. Only one update may be in flight.
///
/// Invariant: `state` is durable in both manifest files.
struct ManifestWriter: ~Copyable {
  private(set) var state: ManifestState
  private(set) var position: ManifestPosition
  private var pending: PendingManifestChanges
  /// The space that a rewritten manifest leaves for later edits.
  private let preallocationBytes: Int

  init(_ opened: OpenedLog, preallocationBytes: Int) {
    state = opened.manifest
    position = opened.manifestPosition
    // Recovery deleted these files without recording that in the manifest.
    pending = PendingManifestChanges(deleted: opened.removed)
    self.preallocationBytes = preallocationBytes
  }

  /// The number of the last durable edit.
  var editNumber: UInt64 { position.number }
  /// The combined size of both manifest files.
  var diskBytes: Int { 2 * position.fileBytes }

  // MARK: Edits

  /// Prepares an edit that applies `changes`. The update appends the edit to both manifest files,
  /// or rewrites the files if they are damaged or have too little space left.
  ///
  /// An edit that ends or closes the active segment must pass the `epochs`, because recovery will no
  /// longer find them in that segment's frames.
  func prepare(_ changes: [ManifestChange], epochs: EpochHistory? = nil) -> ManifestUpdate {
    var (state, changes) = (state, changes)
    if let epochs, epochs != state.epochs { changes.append(.epochs(epochs)) }
    do {
      for change in changes { try state.apply(change) }
      // Recovery rejects both files if an edit breaks an invariant.
      try state.validate()
    } catch {
      preconditionFailure("invalid manifest edit: \(error)")
    }
    let number = position.number + 1
    let edit = ManifestEdit(number: number, changes: changes)
      .encoded(previousChecksum: position.checksum)
    guard !needsRewrite, position.end + edit.bytes.count <= position.fileBytes else {
      var options = RecoveryOptions()
      options.manifestPreallocationBytes = preallocationBytes
      let (image, position) = RecoveryPlan.manifestImage(state, number: number, options)
      return ManifestUpdate(
        state: state, position: position, steps: RecoveryPlan.replaceManifests(image))
    }
    var next = position
    next.number = number
    next.checksum = edit.checksum
    next.end += edit.bytes.count
    // Sync the first copy before writing the second, so that a crash can tear at most one copy. The
    // edit is durable in both copies before the log relies on it.
    let steps: [DiskStep] = ManifestHeader.names.flatMap { name -> [DiskStep] in
      [.write(name, edit.bytes, at: position.end), .sync(name)]
    }
    return ManifestUpdate(state: state, position: next, steps: steps)
  }

  /// Prepares one edit with all pending changes and, optionally, a segment replacement.
  func preparePendingChanges(with replacement: SegmentReplacement?) -> ManifestUpdate {
    var live = Set(state.segments.map(\.uid))
    var changes: [ManifestChange] = []
    for (uid, seal) in pending.sealed where live.contains(uid) {
      changes.append(.sealed(uid, seal))
    }
    if let replacement {
      let record = replacement.segment.record
      var old = replacement.replaced
      // A replacement that omits compacted entries no longer follows the earlier segments, which
      // hold only such entries.
      let earlier = state.segments.prefix { $0.uid != old[0] }
      if earlier.last?.end?.index != record.previousIndex { old = earlier.map(\.uid) + old }
      changes += old.dropLast().map { .dropped($0) }
      changes.append(.replaced(old.last!, by: record))
      live.subtract(old)
    }
    if pending.hasSavedSnapshot { changes.append(.snapshotSaved) }
    for uid in pending.superseded where live.contains(uid) { changes.append(.dropped(uid)) }
    for name in pending.deleted { changes.append(.deleted(name)) }
    var update = prepare(changes)
    update.flushed = pending
    return update
  }

  /// Applies a durable update. Changes added since it was prepared stay pending.
  ///
  /// - Returns: The segments that the update dropped, whose files may now be deleted.
  mutating func commit(_ update: ManifestUpdate) -> [SegmentName] {
    let dropped = update.state.dropped.filter { !state.dropped.contains($0) }
    state = update.state
    position = update.position
    pending.subtract(update.flushed)
    return dropped
  }

  // MARK: Pending changes

  var hasPendingChanges: Bool { !pending.isEmpty }
  var needsRewrite: Bool { pending.needsRewrite }

  mutating func requestRewrite() { pending.needsRewrite = true }

  mutating func recordSnapshot() { pending.hasSavedSnapshot = true }

  mutating func recordSeal(_ seal: SegmentSeal, of uid: UID) { pending.sealed.append((uid, seal)) }

  mutating func recordDeletion(of names: [SegmentName]) { pending.deleted += names }

  /// Schedules dropping the segments that crash recovery replaced with a copy.
  ///
  /// Call this only after the log has synced a new frame or activated a new segment since recovery.
  ///
  /// - Returns: Whether there are any such segments.
  @discardableResult
  mutating func dropSupersededSegments() -> Bool {
    let empty = state.segments.dropLast().filter {
      $0.hasDiscardedTail && $0.endsWithoutEntries
    }
    drop(empty)
    return !empty.isEmpty
  }

  /// Schedules dropping segments that contribute no entries to the log.
  mutating func drop(_ segments: [SegmentRecord]) {
    pending.superseded += segments.map(\.uid).filter { !pending.superseded.contains($0) }
  }

  /// Discards the pending changes that became obsolete when a reset dropped every segment.
  mutating func didResetLog() {
    pending.sealed = []
    pending.superseded = []
  }
}
