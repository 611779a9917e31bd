import LogFormat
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
  /// Nothing is proposed until this entry has been applied. It is `max` during a proposal.
  private var awaitedIndex: LogIndex = 0
  private let host: any NodeHost
  private let proposals: ProposalPipeline
  private let context: any NodeContext

  init(host: any NodeHost, proposals: ProposalPipeline, context: any NodeContext) {
    self.host = host
    self.proposals = proposals
    self.context = context
  }

  /// Records the state after a batch. A new leader always applies a batch, which starts the timer.
  func update(_ state: RetentionState) {
    self.state = state
    scheduleCheck()
  }

  private func scheduleCheck() {
    guard state.hasLimit, !isScheduled else { return }
    isScheduled = true
    host.execute(at: host.now + Self.interval) { [self] in
      isScheduled = false
      guard let member = context.stage.member, member.node.roleKind == .leader else { return }
      if member.node.applied >= awaitedIndex { proposeDueCommands(member) }
      scheduleCheck()
    }
  }

  private func proposeDueCommands(_ member: OpenMember) {
    let segments = member.node.storage.segments.filter(\.isSealed).map { ($0.firstIndex, $0.bytes) }
    let commands = state.dueCommands(at: host.wallClockMilliseconds, segments: segments)
    guard !commands.isEmpty else { return }
    awaitedIndex = .max
    let item = ProposalQueue.Item(commands.map(ControlEntry.retention), fence: member.node.term) {
      [self] outcome in
      host.execute { [self] in awaitedIndex = (try? outcome.result.get().index) ?? 0 }
    }
    proposals.submit(item, context: context)
  }
}
