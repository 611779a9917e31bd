import LogFormat
import LogStorage
import RaftNode

/// Serves pages of committed entries to subscribers that tail the log.
///
/// A subscriber requests one page at a time, and may do so before the node has started. All mutable
/// state is confined to the event loop.
final class CommitSubscriptions: @unchecked Sendable {
  private typealias Request = (index: LogIndex, reply: Reply<CommittedPage>)

  private static let pageBytesMax = 1 << 20
  private static let retryDelay = Duration.milliseconds(100)

  private let host: any NodeHost
  private let io: NodeIO
  /// Requests that wait for the node to start, or for their first entry to be committed and
  /// available in the local log.
  private var awaitingCommit: [Request] = []
  /// Requests for entries that could not be read.
  private var awaitingRetry: [Request] = []

  init(host: any NodeHost, io: NodeIO) {
    self.host = host
    self.io = io
  }

  /// Completes `reply` with a page that starts at `index`, once that entry is committed.
  func requestPage(from index: LogIndex, _ reply: Reply<CommittedPage>, context: some NodeContext) {
    guard !context.stage.isStopped else { return reply.fail(.stopped) }
    guard let member = context.stage.member else { return awaitingCommit.append((index, reply)) }
    let (first, last) = (member.node.firstIndex, member.applyScheduler.target)
    guard index >= first else {
      return reply.fail(
        ReplicatedLogError(.compacted, "entry \(index) was compacted; the log starts at \(first)"))
    }
    guard index <= last,
      let source = member.node.entries(from: index, through: last, bytesMax: Self.pageBytesMax)
    else { return awaitingCommit.append((index, reply)) }
    // A successful read replies from the lane, without returning to the event loop.
    host.execute(on: .reader) { [self] in
      do throws(LogError) {
        reply.succeed(try CommittedPage(io.read(source, bytesMax: Self.pageBytesMax)))
      } catch {
        let error = error
        let isScheduled = host.execute { [self] in
          retry((index, reply), after: error, context: context)
        }
        if !isScheduled { reply.fail(.stopped) }
      }
    }
  }

  /// Serves the requests whose entries are now committed, and drops cancelled requests.
  func resumeSubscribers(of member: MemberNode, context: some NodeContext) {
    guard !awaitingCommit.isEmpty else { return }
    let last = member.applyScheduler.target
    let requests = awaitingCommit.filter { $0.reply.isPending }
    awaitingCommit = requests.filter { $0.index > last }
    for (index, reply) in requests where index <= last {
      requestPage(from: index, reply, context: context)
    }
  }

  /// Schedules another attempt after a failed read. If the entry is known to be corrupt and the
  /// node has no peer that could supply a copy, fails the request with `storage` instead.
  ///
  /// If the read failed because the entry was compacted, the next attempt reports `compacted`.
  private func retry(_ request: Request, after error: LogError, context: some NodeContext) {
    guard let member = context.stage.member else { return request.reply.fail(.stopped) }
    if !error.isTransient { context.step(.entryUnreadable(request.index, isRequired: false)) }
    if member.node.isSoleMember, member.node.isKnownCorrupt(request.index) {
      return request.reply.fail(ReplicatedLogError(.storage, "\(error)"))
    }
    awaitingRetry.append(request)
    guard awaitingRetry.count == 1 else { return }
    host.execute(at: host.now + Self.retryDelay) { [self] in
      for (index, reply) in exchange(&awaitingRetry, with: []) where reply.isPending {
        requestPage(from: index, reply, context: context)
      }
    }
  }

  func shutdown() {
    for (_, reply) in exchange(&awaitingCommit, with: []) { reply.fail(.stopped) }
    for (_, reply) in exchange(&awaitingRetry, with: []) { reply.fail(.stopped) }
  }
}
