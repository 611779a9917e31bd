import LogFormat
import LogIO
import LogRecovery
import Raft
import RaftNode

/// Turns the retention policy into log entries while this node is the leader.
///
/// Only committed entries move the retained range, so replicas never trim by their own clocks or
/// file sizes. All mutable state is confined to the event loop.
final class RetentionEnforcer: @unchecked Sendable {
  private static let interval = Duration.milliseconds(100)

  private var state = RetentionState()
  private var isScheduled = false
  /// Nothing is proposed until this entry has been applied. It is `max` during a check.
  private var awaitedIndex: LogIndex = 0
  /// The monotonic time of the next search for old entries.
  private var nextSearch = Duration.zero
  /// The index after the entries that had been applied by a monotonic time. This shows their age even
  /// if their own times are in the future, as they are after the correction of a clock.
  private var mark: (index: LogIndex, time: Duration)?
  /// The sizes of the applied batches at the start of the log; see `measure`.
  private var batches: [(indices: Range<LogIndex>, bytes: Int)] = []
  /// For each segment that has been cut, the size of its batches before `next`.
  private var cutSizes: [Range<LogIndex>: (next: LogIndex, bytes: Int)] = [:]
  private var isMeasuring = false
  private let host: any NodeHost
  private let directory: any StorageDirectory
  private let proposals: ProposalPipeline
  private let context: any NodeContext

  init(
    host: any NodeHost, directory: any StorageDirectory, proposals: ProposalPipeline,
    context: any NodeContext
  ) {
    self.host = host
    self.directory = directory
    self.proposals = proposals
    self.context = context
  }

  /// Records the state after a batch. A new leader always applies a batch, which starts the timer.
  func update(_ state: RetentionState) {
    if state.policyIndex != self.state.policyIndex { nextSearch = .zero }
    if state.agedIndex > state.startIndex,
      state.agedIndex != self.state.agedIndex
        || state.agedMilliseconds != self.state.agedMilliseconds
    {
      let time = host.now - .milliseconds(min(state.agedMilliseconds, 1 << 42))
      mark = (state.agedIndex, mark?.index == state.agedIndex ? min(time, mark!.time) : time)
    }
    self.state = state
    scheduleCheck()
  }

  /// The time at which a sleeping leader must check again.
  private var nextExpiry: Duration? {
    isMeasuring ? .zero : state.policy.age != nil && !state.isEmpty ? nextSearch : nil
  }

  private func scheduleCheck() {
    guard state.hasLimit || state.isEmpty, !isScheduled else { return }
    isScheduled = true
    context.repeatTask(after: Self.interval, deadline: { [self] in nextExpiry }) { [self] in
      isScheduled = false
      guard let member = context.stage.member, member.node.roleKind == .leader else { return }
      if member.node.applied >= awaitedIndex { check(member) }
      scheduleCheck()
    }
  }

  private func check(_ member: OpenMember) {
    if state.isEmpty {
      // Internal entries can fill a log that has nothing to trim. Backups need them until then.
      let status = member.node.status
      guard status.applied >= state.startIndex,
        member.node.isDiskFull || status.peers.contains(where: \.lacksSpace)
      else { return }
      awaitedIndex = .max
      return propose(.release, in: member.node.term)
    }
    let (segments, state, term) = (measure(member), state, member.node.term)
    awaitedIndex = .max
    guard let age = state.policy.age, host.now >= nextSearch else {
      return propose(state.dueTrim(firstRecent: 0, segments: segments), in: term)
    }
    // Each search reads from the disk, and under load each one ends in a trim.
    nextSearch = host.now + min(age / 64, .seconds(60))
    let (seek, now) = (member.node.timeSeek, member.node.clock.time(at: host.now))
    let mark =
      mark.flatMap { $0.index > state.startIndex ? $0 : nil } ?? (
        index: state.lastIndex + 1, time: host.now
      )
    self.mark = mark
    let elapsed = host.now - mark.time
    // While it matters, put the mark in the log, so that it outlasts restarts and leaders.
    let isNeeded =
      mark.index > state.startIndex && seek.latestTime(from: state.startIndex) > now + .seconds(1)
    let record =
      isNeeded ? RetentionCommand.age(before: mark.index, UInt64(elapsed.totalMilliseconds)) : nil
    host.execute(on: .reader) { [self] in
      let index = seek.startIndex(
        for: now - age, from: elapsed > age ? mark.index : state.startIndex, in: directory)
      host.execute { [self] in
        propose(state.dueTrim(firstRecent: index, segments: segments) ?? record, in: term)
      }
    }
  }

  /// Returns the units that a limit in bytes can trim, with lower bounds on their sizes.
  ///
  /// They are segments, unless a member has too little space for one of that size. The oldest is then
  /// divided into its batches, which are measured in the background. So are those of a segment that
  /// a crash or a truncation has cut, because its statistics include entries that it no longer has.
  private func measure(_ member: OpenMember) -> [(indices: Range<LogIndex>, bytes: Int)] {
    let retained = member.node.storage.segments.drop { $0.lastIndex < state.startIndex }
    cutSizes = cutSizes.filter { $0.key.upperBound > state.startIndex }
    let segments = retained.map { segment in
      let indices = segment.firstIndex..<max(segment.firstIndex, segment.lastIndex + 1)
      let (next, bytes) = cutSizes[indices] ?? (indices.lowerBound, 0)
      if segment.isCut {
        measureBatches(next..<indices.upperBound, of: member) { [self] sizes in
          let end = sizes.last?.indices.upperBound ?? indices.upperBound
          cutSizes[indices] = (end, sizes.reduce(bytes) { $0 + $1.bytes })
        }
      }
      return (indices: indices, bytes: max(bytes, segment.entryBytes))
    }
    let step = member.node.status.peers.reduce(member.node.budget.report.stepBytes) {
      min($0, $1.stepBytes)
    }
    batches.removeFirst(batches.prefix { $0.indices.upperBound <= state.startIndex }.count)
    guard state.policy.bytes != nil, let oldest = retained.first, oldest.bytes / 2 > step
    else { return segments }
    let next = batches.last?.indices.upperBound ?? state.startIndex
    let end = max(next, min(oldest.lastIndex, member.node.applied) + 1)
    measureBatches(next..<end, of: member) { [self] in batches += $0 }
    return Array(batches.prefix { $0.indices.upperBound <= oldest.lastIndex + 1 })
      + segments.dropFirst()
  }

  /// Reads the sizes of the first batches in `range` once it is applied, one range at a time.
  private func measureBatches(
    _ range: Range<LogIndex>, of member: OpenMember,
    then: @escaping @Sendable ([(indices: Range<LogIndex>, bytes: Int)]) -> Void
  ) {
    guard state.policy.bytes != nil, !isMeasuring, range.last ?? .max <= member.node.applied
    else { return }
    isMeasuring = true
    host.execute(on: .reader) { [self, seek = member.node.timeSeek] in
      let sizes = (try? seek.batchSizes(in: range, in: directory)) ?? []
      host.execute { [self] in
        isMeasuring = false
        then(sizes)
      }
    }
  }

  private func propose(_ command: RetentionCommand?, in term: Term) {
    guard let command else { return awaitedIndex = 0 }
    let item = ProposalQueue.Item([ControlEntry.retention(command)], fence: term) {
      [self] outcome in
      host.execute { [self] in awaitedIndex = (try? outcome.result.get().index) ?? 0 }
    }
    proposals.submit(item, context: context)
  }
}
