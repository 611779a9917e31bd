import LogFormat
import LogIO
import LogStorage
import Raft

/// Scrubs and repairs the metadata files and the snapshots.
///
/// These repairs need no peer. A metadata file is rewritten, the newest snapshot is replaced by a
/// new snapshot of the local state machine, and the fallback snapshot is discarded.
///
/// Invariants:
/// - At most one scrub or rewrite is in flight.
/// - A rewritten file counts as repaired only after it has passed another scrub.
/// - If the newest snapshot is corrupt, its file is kept until it has been replaced, but it is no
///   longer sent to peers and does not become the fallback snapshot.
struct FileScrubber: ~Copyable {
  private enum Target: Equatable {
    case metadata(MetadataFile)
    case newestSnapshot
    case fallbackSnapshot
  }

  private enum State {
    case idle
    case scrubbing(FileScrub, Target, wasRewritten: Bool)
    case rewriting(MetadataFile)
  }

  /// How long to wait before repeating an inconclusive scrub, a rewrite or a snapshot request.
  private static let retryInterval = Duration.seconds(10)
  private static let metadata = MetadataFile.allCases.map(Target.metadata)

  private var state = State.idle
  private var queue: [Target] = []
  /// The targets to queue at `nextTime`.
  private var postponed: [Target] = []
  /// The files whose last scrub has ended without a verdict.
  private var unread: [(target: Target, file: String)] = []
  /// The time of the next periodic or postponed scrub, if any.
  private var nextTime: Duration?
  /// The interval between periodic scrubs, or `nil` to disable them.
  private let cycle: Duration?
  /// The time of the next periodic scrub, or `nil` before the first one.
  private var nextCycleTime: Duration?
  /// The metadata files that have been reported as corrupt and are not repaired yet.
  private var corruptFiles: Set<String> = []
  /// The newest snapshot if it is corrupt, and the requests for its replacement.
  private var corrupt: (info: SnapshotInfo, attempts: Int, retryAt: Duration)?
  /// A snapshot that has been verified since the latest corrupt segment was found.
  var verifiedSnapshot: UID?

  /// Enables periodic scrubs unless `cycle` is `nil`. The first one is due immediately, and omits
  /// the newest snapshot, which recovery has just verified.
  init(cycle: Duration?, at now: Duration) {
    self.cycle = cycle
    if cycle != nil { (postponed, nextTime) = (Self.metadata + [.fallbackSnapshot], now) }
  }

  var deadline: Duration? { .earlier(nextTime, corrupt?.retryAt) }
  var uncheckedFile: String? { unread.first?.file }
  var corruptSnapshot: UID? { corrupt?.info.uid }

  /// Whether a scrub, a rewrite or the first attempt to replace a snapshot is queued or in flight.
  ///
  /// Retries are excluded, so that a scrub requested by a client finishes even if the state machine
  /// never provides a snapshot.
  var isBusy: Bool {
    guard case .idle = state else { return true }
    return !queue.isEmpty || corrupt?.attempts ?? .max < 2
  }

  mutating func enqueueAll() { enqueue(Self.metadata + [.fallbackSnapshot, .newestSnapshot]) }

  /// Queues a scrub of the newest snapshot, unless one is in flight.
  mutating func enqueueNewestSnapshot() {
    if case .scrubbing(_, .newestSnapshot, _) = state { return }
    enqueue([.newestSnapshot])
  }

  private mutating func enqueue(_ targets: [Target]) {
    for target in targets where !queue.contains(target) { queue.append(target) }
  }

  private mutating func postpone(_ target: Target, at now: Duration) {
    postponed.append(target)
    nextTime = .earlier(nextTime, now + Self.retryInterval)
  }

  /// Starts the next scrub, and advances the repairs.
  ///
  /// - Returns: An event for the core if a corrupt snapshot has been replaced.
  mutating func advance(_ node: inout NodeState, skipsPeriodicScrub: Bool) -> Event? {
    if let time = nextTime, time <= node.now {
      enqueue(exchange(&postponed, with: []))
      if let cycle, nextCycleTime ?? time <= node.now {
        if nextCycleTime != nil, !skipsPeriodicScrub { enqueueAll() }
        nextCycleTime = node.now + cycle
      }
      nextTime = nextCycleTime
    }
    if case .rewriting(let file) = state, !node.engine.isRewriting(file) {
      start(.metadata(file), wasRewritten: true, &node)
    }
    while !queue.isEmpty, case .idle = state {
      start(queue.removeFirst(), wasRewritten: false, &node)
    }
    guard case .some = corrupt else { return nil }
    return advanceReplacement(&node)
  }

  /// Starts to scrub `target`, unless it does not exist or is already being replaced.
  private mutating func start(_ target: Target, wasRewritten: Bool, _ node: inout NodeState) {
    unread.removeAll { $0.target == target }
    let scrub: FileScrub
    switch target {
    case .metadata(let file): scrub = .metadata(node.engine.makeScrub(of: file))
    case .newestSnapshot:
      guard let newest = node.snapshots.newest, newest.uid != corruptSnapshot else { return }
      scrub = .newestSnapshot(newest, group: node.engine.group)
    case .fallbackSnapshot:
      // A crash can leave obsolete snapshots behind, which no scrub would verify.
      node.removeObsoleteSnapshots()
      guard let name = node.fallbackSnapshot else { return }
      scrub = .fallbackSnapshot(name, group: node.engine.group)
    }
    state = .scrubbing(scrub, target, wasRewritten: wasRewritten)
    node.effects.append(.scrubFiles(scrub))
  }

  private mutating func advanceReplacement(_ node: inout NodeState) -> Event? {
    guard let (info, attempts, retryAt) = corrupt else { return nil }
    guard node.snapshots.newest?.uid == info.uid else {
      corrupt = nil
      node.report(.repaired(file: info.name.description))
      // Abort any transfers of the corrupt snapshot, so that the core sends the new one instead.
      return .fileUnavailable(info.uid)
    }
    guard retryAt <= node.now else { return nil }
    let isTaking = node.snapshots.isTaking
    corrupt = (info, isTaking ? attempts : attempts + 1, node.now + Self.retryInterval)
    if info.position.index == 0 {
      node.writeInitialSnapshot(info.configuration.configuration)
    } else if !isTaking {
      node.effects.append(.captureSnapshot)
    }
    return nil
  }

  /// Handles the result of the scrub in flight.
  ///
  /// - Returns: An event for the core if the newest snapshot is corrupt.
  mutating func didScrub(
    _ result: Result<[FileScrub.Fault], StorageError>, _ node: inout NodeState
  ) -> Event? {
    guard node.core.roleKind != .halted else { return nil }
    guard case .scrubbing(let scrub, let target, let wasRewritten) = exchange(&state, with: .idle)
    else { preconditionFailure("no file scrub is in flight") }
    switch (scrub, result) {
    case (_, .failure(let error)):
      node.report(.storageWarning(error))
      unread += scrub.files.map { (target, $0) }
      postpone(target, at: node.now)
    case (.metadata(let metadata), .success(let faults)):
      reportChanges(in: metadata.file, faults, &node)
      if faults.isEmpty { break }
      if wasRewritten {
        postpone(target, at: node.now)
      } else {
        node.engine.rewrite(metadata.file)
        state = .rewriting(metadata.file)
      }
    case (.newestSnapshot(let info, _), .success(let faults)):
      if !faults.isEmpty { node.snapshots.markCorrupt(info, on: &node.snapshotLane) }
      // A newer snapshot may have been published during the scrub.
      guard node.snapshots.newest?.uid == info.uid else { break }
      guard faults.isEmpty else {
        corrupt = (info, 0, node.now)
        node.report(.corrupt(file: faults[0].file, "the snapshot failed verification", missing: []))
        return .snapshotCorrupt(info.uid)
      }
      verifiedSnapshot = info.uid
    case (.fallbackSnapshot(let name, _), .success(let faults)):
      // A newer snapshot may have caused this one to be deleted during the scrub.
      guard let fault = faults.first, name == node.fallbackSnapshot else { break }
      node.report(.corrupt(file: fault.file, fault.detail, missing: []))
      node.snapshots.discardFallback(
        name, isMissing: fault.isMissing, boot: node.engine.boot, on: &node.snapshotLane)
      node.report(.repaired(file: fault.file))
    }
    return nil
  }

  /// Reports the copies of `file` that have become corrupt or intact since their last scrub.
  private mutating func reportChanges(
    in file: MetadataFile, _ faults: [FileScrub.Fault], _ node: inout NodeState
  ) {
    for name in file.names {
      if let fault = faults.first(where: { $0.file == name }) {
        guard corruptFiles.insert(name).inserted else { continue }
        node.report(.corrupt(file: name, fault.detail, missing: []))
      } else if corruptFiles.remove(name) != nil {
        node.report(.repaired(file: name))
      }
    }
  }
}
