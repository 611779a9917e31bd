package import LogFormat
import LogStorage
import Raft

// Collects the limits for the `Compactor`, and passes its decisions to the core.
extension Node {
  /// Compacts the log as far as the compactor allows.
  mutating func compact(on occasion: Compactor.Occasion) {
    let newest = snapshots.newest
    let limits = limits(at: newest?.position.index ?? 0, boundary: newest?.boundary.index ?? 0)
    if let last = compactor.decide(on: occasion, limits) { step(.compact(through: last)) }
  }

  /// Passes a published local snapshot to the core, with the index through which to compact.
  mutating func compact(after info: SnapshotInfo) {
    let limits = limits(at: info.position.index, boundary: info.boundary.index)
    let fallback = state.fallbackSnapshot?.index ?? info.position.index
    let last = compactor.decide(on: .snapshot(fallback: fallback), limits) ?? 0
    step(.snapshotTaken(info, compactThrough: last))
  }

  /// Frees the space of released segments if no snapshot has done so in time.
  mutating func reclaimSpaceIfDue() {
    guard core.roleKind != .halted, compactor.expireDeadline(at: now) else { return }
    if snapshotIndex == applied, let last = reclaimableIndex {
      compact(on: .idle(reclaimable: last))
    }
    takeSnapshotIfDue()
  }

  /// The end of the released segments, if they are together as large as the newest snapshot and
  /// snapshots are automatic.
  var reclaimableIndex: LogIndex? {
    let released = releasedIndex
    guard engine.manifest.segments[0].end?.index ?? .max <= released, schedule.policy.isAutomatic
    else { return nil }
    return Compactor.reclaimableIndex(
      limits(at: applied, boundary: released), bytesMin: snapshots.newest?.bytes ?? 0)
  }

  // MARK: Limits

  /// Asks each party for its limit, given a snapshot at `index`.
  private func limits(at index: LogIndex, boundary: LogIndex) -> Compactor.Limits {
    var limits = Compactor.Limits(
      firstIndex: core.terms.firstIndex, segments: engine.manifest.segments)
    limits.retention = boundary
    limits.policy = policyLimit(forSnapshotAt: index)
    limits.pins = firstPinned < .max && canHold(from: firstPinned) ? firstPinned - 1 : .max
    limits.catchUp = sender.compactionLimit
    limits.archive = archiveLimit
    return limits
  }

  /// Returns the last index that the policy does not keep for lagging followers.
  ///
  /// A state machine that retains entries expects their space back when it releases them, so such
  /// entries are kept only by a leader whose followers still lack them.
  private func policyLimit(forSnapshotAt index: LogIndex) -> LogIndex {
    let policy = schedule.policy
    let limit = max(
      index - min(index, policy.entriesKept), engine.startIndex(ofLastBytes: policy.bytesKept) - 1)
    return hasRetainedEntries ? max(limit, core.minPeerMatch) : limit
  }

  /// The last archived index, or `LogIndex.max` if the later entries take too much space.
  private var archiveLimit: LogIndex {
    let first = archiveHold.firstIndex
    let isHeld = first < .max && unarchivedBytes <= archiveHold.bytesMax && canHold(from: first)
    return isHeld ? first - 1 : .max
  }

  /// Holds on the log overlap, but each must fit beside the snapshots that are held for followers.
  /// A host's grant grows with the files, so only its request shows that other groups need the space.
  private func canHold(from index: LogIndex) -> Bool {
    space.fits(logBytes: engine.bytes(after: index - 1), snapshotBytes: sender.heldSnapshotBytes)
      && !(isReleasingSpace && index <= space.released.earlier)
  }

  /// The last corrupt entry, if no peer can have it, and whether the state machine retains it.
  package var lostEntry: (index: LogIndex, isRetained: Bool)? {
    let index = repairer.lastCorruptIndex
    return index >= firstIndex && index <= applied && (isSoleMember || repairer.hasLostEntry)
      ? (index, index > releasedIndex) : nil
  }

  var hasRetainedEntries: Bool { retention.hasEntries(in: core) }
  var releasedIndex: LogIndex { retention.releasedIndex(applied: applied) }

  /// The size of the entries in `archiveHold` that the state machine does not retain, in whole
  /// segments.
  package var unarchivedBytes: Int {
    max(0, engine.bytes(after: archiveHold.firstIndex - 1) - engine.bytes(after: releasedIndex))
  }

  /// Whether the entries in `archiveHold` fill at least the end of a segment, so that they can cost
  /// space.
  package var holdsEndedSegment: Bool {
    engine.manifest.segments.last { $0.end != nil }?.end?.index ?? 0 >= archiveHold.firstIndex
  }
}
