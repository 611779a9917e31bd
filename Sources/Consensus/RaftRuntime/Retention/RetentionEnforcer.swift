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
    self.state = state
    scheduleCheck()
  }

  private func scheduleCheck() {
    guard state.hasLimit, !isScheduled else { return }
    isScheduled = true
    host.execute(at: host.now + Self.interval) { [self] in
      isScheduled = false
      guard let member = context.stage.member, member.node.roleKind == .leader else { return }
      if member.node.applied >= awaitedIndex { check(member) }
      scheduleCheck()
    }
  }

  private func check(_ member: OpenMember) {
    let segments = member.node.storage.segments.map { ($0.firstIndex, $0.entryBytes) }
    let (state, term) = (state, member.node.term)
    awaitedIndex = .max
    guard let age = state.policy.age, host.now >= nextSearch else {
      return propose(state.dueTrim(firstRecent: 0, segments: segments), in: term)
    }
    // Each search reads from the disk, and under load each one ends in a trim.
    nextSearch = host.now + min(age / 64, .seconds(60))
    let (seek, now) = (member.node.timeSeek, member.node.clock.time(at: host.now))
    let start = firstIndex(notKnownToExceed: age)
    host.execute(on: .reader) { [self] in
      let index = seek.startIndex(for: now - age, from: start, in: directory)
      host.execute { [self] in
        propose(state.dueTrim(firstRecent: index, segments: segments), in: term)
      }
    }
  }

  private func firstIndex(notKnownToExceed age: Duration) -> LogIndex {
    guard let mark, mark.index > state.startIndex else {
      mark = (state.lastIndex + 1, host.now)
      return state.startIndex
    }
    return host.now - mark.time > age ? mark.index : state.startIndex
  }

  private func propose(_ trim: RetentionCommand?, in term: Term) {
    guard let trim else { return awaitedIndex = 0 }
    let item = ProposalQueue.Item([ControlEntry.retention(trim)], fence: term) { [self] outcome in
      host.execute { [self] in awaitedIndex = (try? outcome.result.get().index) ?? 0 }
    }
    proposals.submit(item, context: context)
  }
}
