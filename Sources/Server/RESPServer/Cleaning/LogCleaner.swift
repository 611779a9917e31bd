import CoreMetrics
import LogBuffers
import LogFormat
import Logging
import RESPKeyspace
import RaftLog
import RaftNode

/// Relocates the oldest live stream records while this node leads, so that the start of the log can
/// be deleted (Raft dissertation 5.3).
///
/// Invariants:
/// - The records of a batch move in one entry. Otherwise compressed records could grow by any
///   factor, because each part would store the content that they share.
/// - At most one timer, scan, load or proposal is pending.
/// - All mutable state is confined to the event loop.
final class LogCleaner: @unchecked Sendable {
  /// Collects the first records of a plan for one entry, a batch at a time.
  private struct Step {
    private let plan: Relocation
    /// For each batch, its moved records and its stored size.
    private var parts: [(content: Relocation.Content, sourceBytes: Int)] = []
    private(set) var count = 0
    /// The number of records that fit if they are packed.
    let countMax: Int
    /// The number of batches to take even if they exceed `countMax`, or `bytesMax` uncompressed.
    var batchesMin = 1
    private let bytesMax: Int
    /// The size of the entry, which includes the garbage in copies, and its size when it is stored.
    private(set) var (bytes, storedBytes) = (0, 0)
    /// The result of `finish`.
    private(set) var payload = Bytes()

    init(_ plan: Relocation, bytesMax: Int) {
      (self.plan, countMax, self.bytesMax) = (plan, plan.count(fitting: bytesMax), bytesMax)
    }

    var rest: Relocation { plan.split(after: count).rest }

    /// Whether the entry's headers start another page, which can double a compressed batch. A second
    /// batch makes up for them, because it sheds its own.
    var needsSecondBatch: Bool {
      storedBytes < bytesMax / 2 && !fits(in: parts.map(\.sourceBytes))
    }

    private func fits(in sizes: [Int]) -> Bool {
      Layout.bodyHeader + Layout.tableRow + storedBytes
        <= BatchMerger.storedBytesMax(replacing: sizes)
    }

    /// Encodes the entry. It drops batches while they compress worse together than apart.
    mutating func finish() {
      payload = Relocation.payload(of: parts.map(\.content))
      count = parts.reduce(0) { $0 + $1.content.recordCount }
      (bytes, storedBytes) = (payload.count, payload.count)
      let sizes = parts.map { min($0.sourceBytes, $0.content.storedBytes + 2 * Layout.bodyHeader) }
      if !fits(in: sizes) { storedBytes = LZ4.size(of: payload) }
      guard parts.count > 1, !fits(in: sizes) else { return }
      parts.removeLast(parts.count / 2)
      finish()
    }

    /// Adds the batches of a page, and returns `false` if one did not fit.
    mutating func add(_ page: PageCache.Page) -> Bool {
      for batch in page.batches {
        let added = rest.count {
          page.indices.contains($0.index) && $0.index <= batch.last && page.body(at: $0) != nil
        }
        guard added > 0 else { continue }
        let isRequired = parts.count < batchesMin
        guard isRequired || count + added <= countMax && bytes < bytesMax else { return false }
        // Each of two batches leaves room for half of the entry's headers.
        let content = rest.split(after: added).step.content(
          storedBytes: batch.storedBytes - Layout.frameHeader, payload: page.payload)
        let (size, stored) = (bytes + content.bytes.count, storedBytes + content.storedBytes)
        guard count == 0 || stored <= bytesMax && size <= bytesMax * (isRequired ? 32 : 1)
        else { return false }
        parts.append((content, batch.storedBytes))
        (count, bytes, storedBytes) = (count + added, size, stored)
      }
      return true
    }
  }

  private weak var node: ReplicatedStateMachine<KeyspaceMachine>?
  private let host: any NodeHost
  private let loader: RecordLoader
  private let policy: CleaningPolicy
  private let stepBytes: Int
  private let logger: Logger
  private let relocatedRecords: Counter
  private let relocatedBytes: Counter
  /// The last consecutive entries that this cleaner has proposed.
  private var ownEntries: ClosedRange<LogIndex>?
  /// The number of consecutive steps that failed because of their records.
  private var failureCount = 0
  /// The entry of the last record that was compacted before it could be loaded.
  private var compactedIndex: LogIndex?

  /// The delay before a step is repeated for which a snapshot must first free space.
  private static let retryInterval = Duration.milliseconds(10)

  init(
    _ node: ReplicatedStateMachine<KeyspaceMachine>, on host: any NodeHost, loader: RecordLoader,
    policy: CleaningPolicy
  ) {
    (self.node, self.host, self.loader, self.policy) = (node, host, loader, policy)
    let configuration = node.configuration
    func counter(_ label: String) -> Counter {
      Counter(
        label: "raftlog.\(label)", dimensions: [("node", "\(configuration.id)")],
        factory: configuration.metrics)
    }
    stepBytes = min(policy.stepBytes, configuration.options.engine.entryBytesMax / 2)
    logger = configuration.logger
    (relocatedRecords, relocatedBytes) = (counter("relocated_records"), counter("relocated_bytes"))
  }

  func start() { host.execute { [self] in checkLater() } }

  private func checkLater() {
    guard let node, node.outcome == nil else { return }
    let delay = failureCount > 0 ? .seconds(1 << min(failureCount, 4)) : policy.interval
    host.execute(at: host.now + delay) { [self] in check() }
  }

  /// Selects records to relocate, if the node asks for that.
  private func check() {
    guard let node, let term = node.runtime.leaderTerm,
      let goal = node.runtime.cleaningGoal(slackBytes: policy.slackBytes)
    else {
      setFailureCount(0)
      return checkLater()
    }
    let bytes = min(goal.bytes, policy.planBytes)
    node.readImmediately { [self, ownEntries] result in
      guard let keyspace = try? result.get().keyspace else {
        host.execute { [self] in checkLater() }
        return
      }
      // This lane is mostly idle on a leader, and neither clients nor followers wait for it.
      host.execute(on: .snapshots) { [self] in
        var plan = keyspace.planRelocation(bytesMax: bytes, extentsMin: goal.isNeeded ? 2 : 1)
        // Records that were just packed cannot be packed any better.
        if !goal.isNeeded, let ownEntries, keyspace.appliedIndex == ownEntries.upperBound,
          let oldest = plan?.records.first, ownEntries.contains(oldest.location.index)
        {
          plan = nil
        }
        host.execute { [self, plan] in
          if let plan { load(plan, in: term) } else { checkLater() }
        }
      }
    }
  }

  /// Loads and proposes the first records, and continues with the others.
  private func load(
    _ plan: Relocation, in term: Term, isFirst: Bool = true, continuing partial: Step? = nil
  ) {
    var step = partial ?? Step(plan, bytesMax: stepBytes)
    // A plan can end inside a batch, so its last step is left to the next plan.
    guard isFirst || step.countMax < plan.count,
      node?.runtime.cleaningGoal(slackBytes: policy.slackBytes) != nil
    else { return check() }
    let records = step.rest.split(after: partial == nil ? step.countMax : 1).step.records
    let start = host.now
    var hasRoom = true
    loader.load(records.map(\.location), visit: { hasRoom = hasRoom && step.add($0) }) {
      [self] result in
      switch result {
      case .success where !isFirst && step.rest.count == 0: check()
      case .success:
        step.finish()
        guard partial == nil, step.rest.count > 0, step.needsSecondBatch else {
          return propose(step, of: plan, in: term, startedAt: start)
        }
        step.batchesMin = 2
        load(plan, in: term, isFirst: isFirst, continuing: step)
      case .failure(let error):
        // A trimmed record is not selected again, so one that is still compacted has been lost.
        let (code, index) = (error.cause.code, error.entries.lowerBound)
        let isLost = code == .trimmed && exchange(&compactedIndex, with: index) == index
        fail(error.cause, isCausedByRecords: code == .storage || isLost)
      }
    }
  }

  private func propose(_ step: Step, of plan: Relocation, in term: Term, startedAt start: Duration)
  {
    let (count, rest, bytes) = (step.count, step.rest, step.bytes)
    var options = ProposalOptions(fence: term, spaceUse: .cleaning)
    options.stateBytes = step.storedBytes
    node?.perform(payload: step.payload, options: options) { [self] result in
      host.execute { [self] in
        switch result {
        case .success(let output):
          didRelocate(count, bytes: bytes, at: output.index)
          let time = start + .seconds(bytes) / policy.bytesPerSecond
          host.execute(at: max(time, host.now)) { [self] in load(rest, in: term, isFirst: false) }
        case .failure(let error) where error.code == .overloaded:
          host.execute(at: host.now + Self.retryInterval) { [self] in load(plan, in: term) }
        case .failure(let error): fail(error, isCausedByRecords: error.code == .tooLarge)
        }
      }
    }
  }

  private func didRelocate(_ count: Int, bytes: Int, at index: LogIndex) {
    let first = ownEntries.flatMap { $0.upperBound + 1 == index ? $0.lowerBound : nil }
    ownEntries = (first ?? index)...index
    setFailureCount(0)
    relocatedRecords.increment(by: count)
    relocatedBytes.increment(by: bytes)
  }

  /// Abandons the selected records. Errors that they did not cause, such as a change of leader or
  /// the compaction of records that were trimmed in the meantime, are routine.
  private func fail(_ error: ReplicatedLogError, isCausedByRecords: Bool) {
    if isCausedByRecords {
      if failureCount == 0 {
        logger.error(
          "cannot relocate stream records; the log grows until they are repaired or deleted",
          metadata: ["error": "\(error)"])
      }
      setFailureCount(failureCount + 1)
    }
    checkLater()
  }

  /// Deleting the unreadable records is the remedy, so requests must not wait for this cleaner.
  private func setFailureCount(_ count: Int) {
    guard exchange(&failureCount, with: count) != count else { return }
    node?.runtime.setCleanerBlocked(count > 0)
  }
}
