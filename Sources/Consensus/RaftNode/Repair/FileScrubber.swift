import LogFormat
import LogIO
import LogStorage
import Raft

/// Schedules the scrubbing and repair of the metadata files and the fallback snapshot.
///
/// Invariants:
/// - At most one scrub or rewrite is in flight.
/// - A rewritten file counts as repaired only after it has passed another scrub.
struct FileScrubber {
  fileprivate enum Target: Equatable {
    case metadata(MetadataFile)
    case fallbackSnapshot
  }

  fileprivate enum State {
    case idle
    case scrubbing(MetadataFile, wasRewritten: Bool)
    case rewriting(MetadataFile)
    case scrubbingFallback(SnapshotName)
  }

  private static let retryInterval = Duration.seconds(10)

  fileprivate var state = State.idle
  /// The metadata files that have been reported as corrupt and are not repaired yet.
  fileprivate var corruptFiles: Set<String> = []
  /// The time of the next periodic scrub or retry, if any.
  private(set) var deadline: Duration?
  private var queue: [Target] = []
  /// The targets to queue again at `deadline`.
  private var postponed: [Target] = []
  private var period: (cycle: Duration, next: Duration)?

  /// Whether a scrub or rewrite is queued or in flight. Postponed work does not count.
  var isBusy: Bool { if case .idle = state { !queue.isEmpty } else { true } }

  /// Enables periodic scrubs. The first one is due immediately.
  mutating func start(cycle: Duration, at now: Duration) {
    (period, deadline) = ((cycle, now), now)
  }

  mutating func enqueueAll() {
    enqueue(MetadataFile.allCases.map(Target.metadata) + [.fallbackSnapshot])
  }

  mutating func enqueueIfDue(at now: Duration) {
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
  fileprivate mutating func dequeue() -> Target? {
    guard case .idle = state, !queue.isEmpty else { return nil }
    return queue.removeFirst()
  }

  fileprivate mutating func postpone(_ target: Target, at now: Duration) {
    postponed.append(target)
    deadline = .earlier(deadline, now + Self.retryInterval)
  }
}

extension Node {
  /// Verifies a finished rewrite, or starts the next queued scrub.
  mutating func advanceFileScrub() {
    if case .rewriting(let file) = fileScrubber.state, !engine.isRewriting(file) {
      scrub(file, wasRewritten: true)
    }
    while let target = fileScrubber.dequeue() {
      if case .metadata(let file) = target {
        scrub(file, wasRewritten: false)
        continue
      }
      // A crash can leave obsolete snapshots behind, which no scrub would verify.
      snapshots.removeObsolete(logStart: core.terms.firstIndex, on: &snapshotLane)
      if let name = snapshots.fallback(logStart: core.terms.firstIndex) {
        fileScrubber.state = .scrubbingFallback(name)
        effects.append(.scrubFiles(.fallbackSnapshot(name, group: group)))
      }
    }
  }

  private mutating func scrub(_ file: MetadataFile, wasRewritten: Bool) {
    fileScrubber.state = .scrubbing(file, wasRewritten: wasRewritten)
    effects.append(.scrubFiles(.metadata(engine.makeScrub(of: file))))
  }

  mutating func filesScrubbed(_ result: Result<[FileScrub.Fault], StorageError>) {
    guard core.roleKind != .halted else { return }
    if case .failure(let error) = result { report(.storageWarning(error)) }
    switch (exchange(&fileScrubber.state, with: .idle), result) {
    case (.scrubbing(let file, let wasRewritten), .success(let faults)):
      reportChanges(in: file, faults)
      guard !faults.isEmpty else { return }
      guard !wasRewritten else { return fileScrubber.postpone(.metadata(file), at: now) }
      engine.rewrite(file)
      fileScrubber.state = .rewriting(file)
    case (.scrubbingFallback(let name), .success(let faults)):
      // A newer snapshot may have caused this one to be deleted during the scrub.
      guard let fault = faults.first, name == snapshots.fallback(logStart: core.terms.firstIndex)
      else { return }
      report(.corrupt(file: fault.file, fault.detail, missing: []))
      snapshots.discardFallback(name, isMissing: fault.isMissing, boot: boot, on: &snapshotLane)
      report(.repaired(file: fault.file))
    case (.scrubbing(let file, _), .failure): fileScrubber.postpone(.metadata(file), at: now)
    case (.scrubbingFallback, .failure): fileScrubber.postpone(.fallbackSnapshot, at: now)
    case (.idle, _), (.rewriting, _): preconditionFailure("no file scrub is in flight")
    }
  }

  /// Reports the copies of `file` that have become corrupt or intact since their last scrub.
  private mutating func reportChanges(in file: MetadataFile, _ faults: [FileScrub.Fault]) {
    for name in file.names {
      if let fault = faults.first(where: { $0.file == name }) {
        guard fileScrubber.corruptFiles.insert(name).inserted else { continue }
        report(.corrupt(file: name, fault.detail, missing: []))
      } else if fileScrubber.corruptFiles.remove(name) != nil {
        report(.repaired(file: name))
      }
    }
  }
}
