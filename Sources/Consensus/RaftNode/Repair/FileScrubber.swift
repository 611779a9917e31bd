import LogFormat
import LogIO
import LogStorage
import Raft

/// Schedules the scrubbing and repair of the metadata files and the fallback snapshot.
///
/// Invariants:
/// - At most one scrub or rewrite is in flight.
/// - A rewritten file counts as repaired only after it has passed another scrub.
struct FileScrubber: ~Copyable {
  private enum Target: Equatable {
    case metadata(MetadataFile)
    case fallbackSnapshot
  }

  private enum State {
    case idle
    case scrubbing(MetadataFile, wasRewritten: Bool)
    case rewriting(MetadataFile)
    case scrubbingFallback(SnapshotName)
  }

  private static let retryInterval = Duration.seconds(10)

  private var state = State.idle
  /// The metadata files that have been reported as corrupt and are not repaired yet.
  private var corruptFiles: Set<String> = []
  /// The time of the next periodic scrub or retry, if any.
  private(set) var deadline: Duration?
  private var queue: [Target] = []
  /// The targets to queue again at `deadline`.
  private var postponed: [Target] = []
  private var period: (cycle: Duration, next: Duration)?

  /// Whether a scrub or rewrite is queued or in flight. Postponed work does not count.
  var isBusy: Bool { if case .idle = state { !queue.isEmpty } else { true } }

  /// Enables periodic scrubs unless `cycle` is `nil`. The first one is due immediately.
  init(cycle: Duration?, at now: Duration) {
    if let cycle { (period, deadline) = ((cycle, now), now) }
  }

  mutating func enqueueAll() {
    enqueue(MetadataFile.allCases.map(Target.metadata) + [.fallbackSnapshot])
  }

  private mutating func enqueueIfDue(at now: Duration) {
    guard let time = deadline, time <= now else { return }
    enqueue(exchange(&postponed, with: []))
    if let (cycle, next) = period, next <= now {
      enqueueAll()
      period = (cycle, now + cycle)
    }
    deadline = period?.next
  }

  private mutating func enqueue(_ targets: [Target]) {
    for target in targets where !queue.contains(target) { queue.append(target) }
  }

  /// Returns the next target, unless work is in flight.
  private mutating func dequeue() -> Target? {
    guard case .idle = state, !queue.isEmpty else { return nil }
    return queue.removeFirst()
  }

  private mutating func postpone(_ target: Target, at now: Duration) {
    postponed.append(target)
    deadline = .earlier(deadline, now + Self.retryInterval)
  }

  /// Verifies a finished rewrite, or starts the next queued scrub.
  mutating func advance(_ node: inout NodeState) {
    enqueueIfDue(at: node.now)
    guard isBusy else { return }
    if case .rewriting(let file) = state, !node.engine.isRewriting(file) {
      scrub(file, wasRewritten: true, &node)
    }
    while let target = dequeue() {
      if case .metadata(let file) = target {
        scrub(file, wasRewritten: false, &node)
        continue
      }
      // A crash can leave obsolete snapshots behind, which no scrub would verify.
      node.removeObsoleteSnapshots()
      if let name = node.fallbackSnapshot {
        state = .scrubbingFallback(name)
        node.effects.append(.scrubFiles(.fallbackSnapshot(name, group: node.engine.group)))
      }
    }
  }

  private mutating func scrub(_ file: MetadataFile, wasRewritten: Bool, _ node: inout NodeState) {
    state = .scrubbing(file, wasRewritten: wasRewritten)
    node.effects.append(.scrubFiles(.metadata(node.engine.makeScrub(of: file))))
  }

  mutating func didScrub(_ result: Result<[FileScrub.Fault], StorageError>, _ node: inout NodeState)
  {
    guard node.core.roleKind != .halted else { return }
    if case .failure(let error) = result { node.report(.storageWarning(error)) }
    switch (exchange(&state, with: .idle), result) {
    case (.scrubbing(let file, let wasRewritten), .success(let faults)):
      reportChanges(in: file, faults, &node)
      guard !faults.isEmpty else { return }
      guard !wasRewritten else { return postpone(.metadata(file), at: node.now) }
      node.engine.rewrite(file)
      state = .rewriting(file)
    case (.scrubbingFallback(let name), .success(let faults)):
      // A newer snapshot may have caused this one to be deleted during the scrub.
      guard let fault = faults.first, name == node.fallbackSnapshot else { return }
      node.report(.corrupt(file: fault.file, fault.detail, missing: []))
      node.snapshots.discardFallback(
        name, isMissing: fault.isMissing, boot: node.engine.boot, on: &node.snapshotLane)
      node.report(.repaired(file: fault.file))
    case (.scrubbing(let file, _), .failure): postpone(.metadata(file), at: node.now)
    case (.scrubbingFallback, .failure): postpone(.fallbackSnapshot, at: node.now)
    case (.idle, _), (.rewriting, _): preconditionFailure("no file scrub is in flight")
    }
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
