import RESPCodec
import RESPKeyspace
import RaftLog
import RaftTransport

/// Ends the blocked reads whose `BLOCK` time has passed.
///
/// The reads share one timer, because canceling a timer of SwiftNIO takes time in proportion to the
/// number of timers. Use this class only on the event loop.
final class BlockTimeouts: @unchecked Sendable {
  struct Deadline: Comparable {
    let time: Duration
    let clientID: UInt64

    static func < (a: Self, b: Self) -> Bool { (a.time, a.clientID) < (b.time, b.clientID) }
  }

  private let node: ClusterNode
  private let turns: TurnScheduler
  private var polls = SortedMap<Deadline, StreamPoll>()
  /// The time of the earliest check that is scheduled.
  private var checkTime: Duration?

  /// The longest wait. It limits the number of timers that an earlier check has made obsolete.
  private static let waitMax = Duration.milliseconds(250)

  init(_ node: ClusterNode, _ turns: TurnScheduler) { (self.node, self.turns) = (node, turns) }

  func add(_ poll: StreamPoll, at deadline: Deadline) {
    polls.updateValue(poll, forKey: deadline)
    scheduleCheck()
  }

  func remove(at deadline: Deadline) { polls.removeValue(forKey: deadline) }

  private func scheduleCheck() {
    guard let first = polls.first?.key.time, node.outcome == nil else { return }
    let host = node.runtime.host
    let time = min(first, host.now + Self.waitMax)
    guard checkTime.map({ time < $0 }) ?? true else { return }
    checkTime = time
    host.execute(at: time) { [self] in
      if checkTime == time { turns.enqueue(in: .clients) { [self] in check(at: host.now) } }
    }
  }

  private func check(at now: Duration) {
    while !turns.isTurnOver, let (deadline, poll) = polls.first, deadline.time <= now {
      remove(at: deadline)
      poll.end(with: .nullArray)
    }
    checkTime = nil
    scheduleCheck()
  }
}
