import LogBuffers
import LogFormat
import RESPKeyspace
import RaftLog
import RaftNode

/// Proposes an empty transaction when a key or a record is due to expire, while this node leads.
///
/// Data expires only when an entry with a later time is applied. A busy cluster needs no
/// additional entries. Use this class only on the event loop.
final class ExpiryTimer: @unchecked Sendable {
  // The node owns `usage`, which owns this timer.
  private weak var node: ReplicatedStateMachine<KeyspaceMachine>?
  private weak var usage: KeyspaceUsage?
  private let host: any NodeHost
  /// The time of the earliest check that is scheduled.
  private var checkTime: Duration?
  private var isProposing = false

  /// The least time between two proposals.
  private static let interval = Duration.milliseconds(10)
  /// The delay after a failed proposal, and between a follower's checks whether it leads.
  private static let retryInterval = Duration.milliseconds(100)
  /// The longest wait, because the log's time can jump.
  private static let waitMax: Int64 = 1000

  init(
    _ node: ReplicatedStateMachine<KeyspaceMachine>, on host: any NodeHost, _ usage: KeyspaceUsage
  ) {
    (self.node, self.host, self.usage) = (node, host, usage)
  }

  func check() {
    guard let node, node.outcome == nil, !isProposing, let deadline = usage?.nextDeadline else {
      return
    }
    let remaining = deadline - Int64(clamping: node.runtime.time.milliseconds)
    guard remaining <= 0 else { return check(after: .milliseconds(min(remaining, Self.waitMax))) }
    guard let term = node.runtime.leaderTerm else {
      return check(after: Self.retryInterval)
    }
    isProposing = true
    let payload = Transaction(requests: []).encoded
    let options = ProposalOptions(fence: term, spaceUse: .deletion)
    node.perform(payload: payload, options: options) { [self] result in
      let delay = (try? result.get()) == nil ? Self.retryInterval : Self.interval
      host.execute { [self] in
        host.execute(at: host.now + delay) { [self] in
          isProposing = false
          check()
        }
      }
    }
  }

  private func check(after delay: Duration) {
    let time = host.now + delay
    guard checkTime.map({ time < $0 }) ?? true else { return }
    checkTime = time
    host.execute(at: time) { [self] in
      guard checkTime == time else { return }
      checkTime = nil
      check()
    }
  }
}
