import DequeModule
import LogFormat
import LogRecovery
import LogStorage
import RaftNode

/// Serves pages of committed entries to subscribers that tail the log.
///
/// A subscriber requests one page at a time, and may do so before the node has started. All mutable
/// state is confined to the event loop.
final class CommitSubscriptions: @unchecked Sendable {
  struct Request {
    let index: LogIndex
    /// The last index to include in the page.
    let last: LogIndex
    /// The time at which to stop waiting for the first entry, or `nil` to wait indefinitely. A
    /// request gets one attempt even after that time.
    let deadline: Duration?
    let reply: Reply<CommittedPage>
    /// The last index that the caller needs. Later entries are included only if that is cheap.
    var wanted = LogIndex.max

    func isOverdue(at now: Duration) -> Bool { deadline.map { $0 <= now } ?? false }
  }

  private static let pageBytesMax = 1 << 20
  private static let retryDelay = Duration.milliseconds(100)

  private let host: any NodeHost
  private let io: NodeIO
  /// Requests that wait for the node to start, or for their first entry to be committed and
  /// available in the local log.
  private var awaitingCommit: [Request] = []
  /// Requests for entries that could not be read.
  private var awaitingRetry: [Request] = []
  /// The requests with a deadline that were passed to the reader lane. Some may have completed.
  private var reading = Deque<Reply<CommittedPage>>()
  private var seeking: [Reply<LogIndex>] = []
  private var isReaderStalled = false

  init(host: any NodeHost, io: NodeIO) {
    self.host = host
    self.io = io
  }

  /// Completes a request with a page, once its first entry is committed.
  func requestPage(_ request: Request, context: some NodeContext) {
    let (index, reply) = (request.index, request.reply)
    guard !context.stage.isStopped else { return reply.fail(.stopped) }
    guard let member = context.stage.member else { return awaitCommit(request) }
    let (first, last) = (member.node.firstIndex, min(request.last, member.applyScheduler.target))
    if index < first, member.node.lacksRetainedEntries {
      // With `trimmed`, a read from the earliest entry would skip them. An entry that has yet to be
      // applied may release them.
      guard member.node.isSoleMember, member.node.applied == member.node.lastPosition.index else {
        return reply.fail(.notReplicating)
      }
      let message =
        "this node has lost the retained entries before \(first); restore a backup, or trim them"
      return reply.fail(ReplicatedLogError(.storage, message))
    }
    guard index >= first else { return reply.fail(.trimmed(index, firstIndex: first)) }
    guard index <= last,
      let source = member.node.entries(from: index, through: last, bytesMax: Self.pageBytesMax)
    else { return awaitCommit(request) }
    if request.deadline != nil {
      guard !isReaderStalled else { return reply.fail(.readerStalled) }
      // The lane works in order. A completed reply must not keep its page in memory.
      while reading.first?.isPending == false { reading.removeFirst() }
      reading.append(reply)
    }
    // A successful read replies from the lane, without returning to the event loop.
    host.execute(on: .reader) { [self] in
      do throws(LogError) {
        reply.succeed(
          try io.readPage(source, through: request.wanted, bytesMax: Self.pageBytesMax))
      } catch {
        let error = error
        let isScheduled = host.execute { [self] in
          retry(request, after: error, context: context)
        }
        if !isScheduled { reply.fail(.stopped) }
      }
    }
  }

  /// Completes `reply` with the result of a `TimeSeek`.
  func seek(_ time: LogTime, _ reply: Reply<LogIndex>, context: some NodeContext) {
    guard let seek = context.stage.member?.node.timeSeek else { return reply.fail(.stopped) }
    guard !isReaderStalled else { return reply.fail(.readerStalled) }
    seeking.append(reply)
    host.execute(on: .reader) { [io] in
      reply.succeed(seek.startIndex(for: time, from: 0, in: io.directory))
    }
  }

  private func awaitCommit(_ request: Request) {
    guard !request.isOverdue(at: host.now) else { return request.reply.fail(.notReplicating) }
    // A sleeping node does not call `resumeSubscribers`.
    if awaitingCommit.count.isMultiple(of: 64) { awaitingCommit.removeAll { !$0.reply.isPending } }
    awaitingCommit.append(request)
  }

  /// Serves the requests whose entries are now committed, and drops cancelled requests.
  func resumeSubscribers(of member: OpenMember, context: some NodeContext) {
    guard !awaitingCommit.isEmpty else { return }
    let last = member.applyScheduler.target
    let requests = awaitingCommit.filter { $0.reply.isPending }
    awaitingCommit = requests.filter { $0.index > last }
    for request in requests where request.index <= last {
      requestPage(request, context: context)
    }
  }

  /// Schedules another attempt after a failed read. If the entry is known to be corrupt and the
  /// node has no peer that could supply a copy, fails the request with `storage` instead.
  ///
  /// If the read failed because the entry was compacted, the next attempt reports `trimmed`.
  private func retry(_ request: Request, after error: LogError, context: some NodeContext) {
    guard let member = context.stage.member else { return request.reply.fail(.stopped) }
    if !error.isTransient { context.step(.entryUnreadable(request.index, isRequired: false)) }
    if member.node.isSoleMember, member.node.isKnownCorrupt(request.index) {
      return request.reply.fail(ReplicatedLogError(.storage, "\(error)"))
    }
    guard !request.isOverdue(at: host.now) else {
      let message = "\(error); no peer has supplied an intact copy yet"
      return request.reply.fail(ReplicatedLogError(.notLeader, message))
    }
    awaitingRetry.append(request)
    guard awaitingRetry.count == 1 else { return }
    host.execute(at: host.now + Self.retryDelay) { [self] in
      for request in exchange(&awaitingRetry, with: []) where request.reply.isPending {
        requestPage(request, context: context)
      }
    }
  }

  /// Whether a request depends on `expireRequests`.
  var hasDeadlines: Bool { awaitingCommit.contains { $0.deadline != nil && $0.reply.isPending } }

  /// Fails the waiting requests whose deadline has passed. Call this periodically.
  func expireRequests(at now: Duration) {
    for request in awaitingCommit where request.isOverdue(at: now) {
      request.reply.fail(.notReplicating)
    }
  }

  /// Fails the finite reads that wait for a stalled reader lane, and all reads that wait for new
  /// entries on a removed node. Call this periodically.
  func failRequests(in outage: Outage?, isReaderStalled: Bool) {
    self.isReaderStalled = isReaderStalled
    if isReaderStalled { for reply in reading { reply.fail(.readerStalled) } }
    if isReaderStalled { for reply in seeking { reply.fail(.readerStalled) } }
    reading.removeAll { !$0.isPending }
    seeking.removeAll { !$0.isPending }
    guard let error = outage?.error, error.isFromRemovedNode else { return }
    for request in exchange(&awaitingCommit, with: []) { request.reply.fail(error) }
  }

  func shutdown() {
    for request in exchange(&awaitingCommit, with: []) { request.reply.fail(.stopped) }
    for request in exchange(&awaitingRetry, with: []) { request.reply.fail(.stopped) }
    // The lane completes these replies. Their callbacks may retain the node.
    (reading, seeking) = ([], [])
  }
}
