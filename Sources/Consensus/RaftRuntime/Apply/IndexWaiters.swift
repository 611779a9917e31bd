import LogFormat
import RaftNode

/// Holds the requests that wait until a local read would reflect the entry at an index.
///
/// They wait here and not on the state machine's lane, because the entry may never arrive. Each
/// request belongs to one suspended task, and is dropped soon after that task is cancelled.
///
/// All mutable state is confined to the event loop.
final class IndexWaiters: @unchecked Sendable {
  struct Request {
    let index: LogIndex
    /// The time at which to give up, or `nil` to wait indefinitely.
    let deadline: Duration?
    /// Receives the last index that a local read reflects from now on, which is at least `index`.
    let reply: Reply<LogIndex>
  }

  private static let expiryInterval = Duration.milliseconds(100)

  private let host: any NodeHost
  private let monitor: ReadinessMonitor
  private var requests: [Request] = []
  /// No request waits for a lower index, so most events need not look at the requests.
  private var lowestIndex = LogIndex.max
  private var isExpiryScheduled = false

  init(host: any NodeHost, monitor: ReadinessMonitor) {
    self.host = host
    self.monitor = monitor
  }

  /// Completes a request, now or later. The node need not have started.
  func add(_ request: Request, context: some NodeContext) {
    guard !context.stage.isStopped else { return request.reply.fail(.stopped) }
    if let readable = context.stage.member?.readableIndex, request.index <= readable {
      return request.reply.succeed(readable)
    }
    requests.append(request)
    lowestIndex = min(lowestIndex, request.index)
    scheduleExpiry(context: context)
  }

  /// Completes the requests whose entries have arrived.
  func resume(for member: OpenMember) {
    guard !requests.isEmpty, case let readable = member.readableIndex, lowestIndex <= readable
    else { return }
    let ready = requests.filter { $0.index <= readable }
    requests.removeAll { $0.index <= readable }
    lowestIndex = requests.reduce(.max) { min($0, $1.index) }
    for request in ready { request.reply.succeed(readable) }
  }

  private func scheduleExpiry(context: some NodeContext) {
    guard !requests.isEmpty, !isExpiryScheduled else { return }
    isExpiryScheduled = true
    host.execute(at: host.now + Self.expiryInterval) { [self] in
      isExpiryScheduled = false
      expireRequests(readable: context.stage.member?.readableIndex ?? 0)
      scheduleExpiry(context: context)
    }
  }

  /// Fails the requests that are overdue, or all of them if the node receives no more entries.
  private func expireRequests(readable: LogIndex) {
    let (now, outage) = (host.now, monitor.outage?.error)
    for request in requests {
      if let outage, outage.isFromRemovedNode {
        request.reply.fail(outage)
      } else if let deadline = request.deadline, deadline <= now {
        request.reply.fail(outage ?? .indexNotReached(request.index, last: readable))
      }
    }
    requests.removeAll { !$0.reply.isPending }
  }

  func shutdown() {
    for request in exchange(&requests, with: []) { request.reply.fail(.stopped) }
  }
}

extension OpenMember {
  /// The last index that a local read reflects. Such a read waits until the entries through the
  /// scheduler's target are applied, and a snapshot can put the state ahead of that target.
  fileprivate var readableIndex: LogIndex { max(applyScheduler.target, node.applied) }
}
