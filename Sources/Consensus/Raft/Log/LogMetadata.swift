public import LogFormat

/// Metadata that describes a state machine snapshot.
public struct SnapshotInfo: Hashable, Sendable {
  /// The term and index of the last entry included in the snapshot.
  public var position: LogPosition
  /// The last entry that the log need not keep. The snapshot does not replace the entries after it,
  /// because the state machine retains them. It is at most `position`.
  public var boundary: LogPosition
  /// The configuration that was active at `position`.
  public var configuration: ConfigurationEntry
  /// The unique ID of the file. Snapshots taken by different nodes at the same index have different
  /// IDs.
  public var uid: UID
  /// The file size in bytes. Must be positive.
  public var bytes: Int
  /// The time of the last entry. The core does not use it.
  public var time: LogTime

  /// Creates the metadata for a snapshot file. The boundary defaults to `position`.
  public init(
    position: LogPosition, configuration: ConfigurationEntry, uid: UID, bytes: Int,
    boundary: LogPosition? = nil, time: LogTime = .epoch
  ) {
    self.time = time
    self.position = position
    self.boundary = boundary ?? position
    self.configuration = configuration
    self.uid = uid
    self.bytes = bytes
  }
}

/// The core's view of the log: entry metadata and the durable, commit and applied indices.
///
/// Invariants:
/// - `compacted <= applied <= commit <= last`, `compacted <= snapshot` and `durable <= last`.
/// - `snapshot <= applied`, unless the log still lacks entries that the snapshot retains. `applied`
///   then equals `min(commit, durable)`.
/// - Committed entries are never truncated.
/// - The active configuration is the latest one that was appended and not truncated.
struct LogMetadata {
  private(set) var terms: TermTable
  private(set) var tail: CachedTail
  /// See `Event.limitCache`.
  var tailBytesLimit = Int.max { didSet { tail.trim(to: tailBytesLimit) } }
  private(set) var configurations: ConfigurationHistory
  /// The latest snapshot, if any.
  private(set) var snapshot: SnapshotInfo?
  /// The position of `snapshot`, or zero. Reading it does not copy the snapshot's configuration.
  private(set) var snapshotPosition: LogPosition
  /// The highest index known to be synced to this node's disk.
  private(set) var durable: LogIndex
  private(set) var commit: LogIndex
  private(set) var applied: LogIndex
  /// The unreadable entries that may be configurations and are missing from `configurations`.
  private(set) var unknownConfigurations: RangeSet<LogIndex>

  init(_ recovered: RecoveredState) {
    terms = recovered.terms
    tail = CachedTail(after: recovered.terms.lastIndex)
    configurations = ConfigurationHistory(recovered.base)
    for entry in recovered.configurations { configurations.append(entry) }
    snapshot = recovered.snapshot
    snapshotPosition = recovered.snapshot?.position ?? LogPosition()
    durable = recovered.terms.lastIndex
    let hint = recovered.terms.contains(recovered.commitHint) ? recovered.commitHint.index : 0
    commit = max(recovered.appliedInLog, recovered.terms.firstIndex - 1, hint)
    unknownConfigurations = recovered.unknownConfigurations
    applied = recovered.appliedInLog
    if isBehindSnapshot, let snapshot {
      configurations = ConfigurationHistory(snapshot.configuration)
      advanceTowardSnapshot()
    }
  }

  /// Whether the state machine was restored from a snapshot that the durable log has yet to reach.
  var isBehindSnapshot: Bool { applied < snapshotPosition.index }

  /// The latest snapshot with a boundary from which this log can continue it. After a repair or a
  /// fallback to an older snapshot, the log can start after the boundary in the file.
  var snapshotToSend: SnapshotInfo? {
    guard var info = snapshot else { return nil }
    if compacted > info.boundary.index { info.boundary = position(at: compacted)! }
    return info
  }

  var compacted: LogIndex { terms.firstIndex - 1 }
  var last: LogPosition { LogPosition(term: terms.lastTerm, index: terms.lastIndex) }
  var configuration: Configuration { configurations.latest.configuration }

  func contains(_ position: LogPosition) -> Bool {
    terms.term(at: position.index) == position.term
  }

  func position(at index: LogIndex) -> LogPosition? {
    terms.term(at: index).map { LogPosition(term: $0, index: index) }
  }

  /// Appends entries, first truncating any existing entries at or after `slice.first`.
  ///
  /// `minPeerMatch` is the highest index that every peer has. Cached entries up to that index are
  /// evicted once they are applied and the cache exceeds `tailBytesKept`. Other entries stay cached
  /// until the cache exceeds `tailBytesMax`.
  mutating func append(_ slice: LogSlice, minPeerMatch: LogIndex, _ options: RaftOptions) {
    let previousIndex = slice.first - 1

    require(previousIndex <= last.index, "append would leave a gap in the log")
    if previousIndex < last.index { truncate(after: previousIndex) }
    terms.append(slice.runs, through: slice.last)
    tail.append(through: slice.last, bytes: slice.bytes)
    tail.trim(to: min(options.tailBytesMax, tailBytesLimit))
    tail.trim(to: options.tailBytesKept, through: min(minPeerMatch, applied))
    // The snapshot's configuration supersedes those among the entries that it retains.
    for entry in slice.configurations where entry.index > snapshotPosition.index {
      configurations.append(entry)
    }
  }

  mutating func truncate(after index: LogIndex) {
    require(index >= commit, "cannot truncate committed entries")
    terms.truncate(after: index)
    tail.truncate(after: index)
    configurations.truncate(after: index)
    unknownConfigurations.remove(contentsOf: index + 1..<LogIndex.max)
    durable = min(durable, index)
  }

  /// Adds the configurations among entries that were unreadable when the node started.
  mutating func didRepair(_ entries: LogSlice) {
    guard contains(entries.lastPosition) else { return }
    for entry in entries.configurations where unknownConfigurations.contains(entry.index) {
      configurations.insert(entry)
    }
    unknownConfigurations.remove(contentsOf: Range(entries.indices))
  }

  /// Sets the configuration at index 0, unless the node already knows one before its entries.
  mutating func restoreInitialConfiguration(_ initial: Configuration) {
    guard configurations.base.configuration.members.isEmpty else { return }
    let entries = configurations.entries
    configurations = ConfigurationHistory(ConfigurationEntry(index: 0, configuration: initial))
    for entry in entries { configurations.append(entry) }
  }

  /// Records that no entries are cached in memory. This is the case after a segment file from the
  /// leader has been appended to the log.
  mutating func clearTail() { tail = CachedTail(after: last.index) }

  /// Returns cached entries starting at `index`, or `nil` if that entry is not cached.
  ///
  /// The slice ends at a batch boundary. It exceeds `limit` bytes only if its first batch does.
  func slice(from index: LogIndex, bytesMax limit: Int) -> LogSlice? {
    tail.batches(from: index, bytesMax: limit).map {
      slice(index...$0.last, bytes: $0.bytes)
    }
  }

  func slice(_ indices: ClosedRange<LogIndex>, bytes: Int) -> LogSlice {
    LogSlice(
      indices, runs: terms.runs(in: indices), bytes: bytes,
      configurations: configurations.entries(indices))!
  }

  mutating func markDurable(through index: LogIndex) {
    require(index <= last.index, "durable index is past the end of the log")
    durable = max(durable, index)
  }

  mutating func commit(through index: LogIndex) {
    require(
      index > commit && index <= last.index,
      "cannot commit index \(index): commit index is \(commit), last entry is \(last)")
    commit = index
  }

  mutating func markApplied(through index: LogIndex) {
    require(
      index > applied && index <= min(commit, durable),
      "applied index must advance and must not exceed the commit or durable index")
    applied = index
  }

  /// Counts the committed, durable entries that the snapshot includes as applied.
  mutating func advanceTowardSnapshot() {
    let isReached = contains(snapshotPosition)
    if isReached { commit = max(commit, snapshotPosition.index) }
    applied = min(commit, durable, snapshotPosition.index - (isReached ? 0 : 1))
  }

  mutating func recordSnapshot(_ info: SnapshotInfo) {
    snapshot = info
    snapshotPosition = info.position
  }

  mutating func compact(through index: LogIndex) {
    require(index <= snapshot?.position.index ?? 0, "cannot compact past the latest snapshot")
    terms.compact(through: index)
    tail.compact(through: index)
    configurations.compact(through: index)
  }

  /// Restores the log from a snapshot sent by the leader.
  ///
  /// The log then starts after the snapshot's boundary. Later entries are kept only if the log
  /// contains the boundary.
  mutating func restore(_ received: SnapshotInfo) {
    // A log that is behind its own snapshot may need an older one for its later boundary.
    if received.position.index >= snapshotPosition.index { recordSnapshot(received) }
    let (info, boundary) = (snapshot ?? received, received.boundary)
    if contains(info.position) {
      // The snapshot's configuration may come from an entry that this node cannot read.
      if unknownConfigurations.contains(info.configuration.index) {
        configurations.insert(info.configuration)
      }
      configurations.compact(through: info.position.index)
      unknownConfigurations.remove(contentsOf: 0..<info.position.index + 1)
      restoreInitialConfiguration(info.configuration.configuration)
    } else {
      require(info.position.index > commit, "snapshot conflicts with committed entries")
      // Each configuration in the log either precedes the snapshot's or will be truncated.
      configurations = ConfigurationHistory(info.configuration)
      unknownConfigurations = RangeSet()
    }
    if contains(boundary) {
      terms.compact(through: boundary.index)
      tail.compact(through: boundary.index)
    } else {
      require(boundary.index > commit, "snapshot boundary conflicts with committed entries")
      // The log either ends before the boundary or conflicts with it. In both cases no local entry
      // is needed, so discard the entire log (Raft section 7).
      terms = TermTable(firstIndex: boundary.index + 1, previousTerm: boundary.term)
      tail = CachedTail(after: boundary.index)
      durable = 0
    }
    durable = max(durable, boundary.index)
    // The commit and applied indices may already be past the snapshot if it was sent to replace a
    // lost entry.
    commit = max(commit, boundary.index)
    applied = max(applied, boundary.index)
  }
}
