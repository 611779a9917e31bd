import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import RaftLog

/// One in-flight operation of a client, including its retries.
///
/// An operation is retried only if the failed attempt had no effect and the client is still
/// waiting. The result is delivered at most once, on the event loop.
///
/// The operation moves between the event loop and the state machine lane. Only one thread accesses
/// it at a time, so it needs no lock.
final class ClientOperation: @unchecked Sendable {
  enum Work {
    /// Proposes a log entry that contains `count` requests.
    case write(Bytes, count: Int)
    /// Executes a batch of read-only requests.
    case read(RequestBatch)
    /// Evaluates the remaining replies of a transaction that has already been applied.
    case evaluateReplies([PendingReply])
    /// Executes an `XREAD BLOCK`, and registers the reader if no entries are available.
    case blockingRead(StreamRead, BlockedReader)

    /// The number of error replies to send if the operation fails.
    fileprivate var requestCount: Int {
      switch self {
      case .write(_, let count): count
      case .read(let batch): batch.requests.count
      case .evaluateReplies, .blockingRead: 1
      }
    }
  }

  /// The result of executing a batch of requests.
  struct Output {
    /// The log index of the write, or 0 if the operation wrote nothing.
    var index: LogIndex = 0
    /// The replies to a non-empty prefix of the requests.
    var replies: [OutboundReply]
    /// The work to resume once the client can accept more replies.
    var remainder: ConnectionStateMachine.Remainder?
  }

  private let work: Work
  private let client: ClientHandler
  private let ticket: ConnectionStateMachine.Ticket
  private let transaction: QueuedTransaction?
  private let service: ClientService
  private let startedAt: Duration
  /// The result of the latest attempt, stored for the hop back to the event loop.
  private var attemptResult = AttemptResult.readerRegistered

  private enum AttemptResult {
    case success(Output)
    /// The read was handed to `BlockedReaders`, which delivers the reply.
    case readerRegistered
    case failure(ReplicatedLogError)
  }

  /// The number of reply bytes after which an operation defers its remaining requests.
  private static let replyBytesMax = 4 << 20
  /// The delay before a failed attempt is retried. `WAIT` polls at the same interval.
  static let retryInterval = Duration.milliseconds(10)

  /// Creates an operation. For `EXEC`, pass the queued `transaction` so that its precomputed
  /// replies are merged into the result. Otherwise pass `nil`.
  init(
    _ work: consuming Work, for client: ClientHandler, _ ticket: ConnectionStateMachine.Ticket,
    _ transaction: consuming QueuedTransaction?, _ service: ClientService
  ) {
    self.work = work
    self.client = client
    self.ticket = ticket
    self.transaction = transaction
    self.service = service
    startedAt = service.host.now
  }

  // MARK: Execution

  func start() {
    switch work {
    case .write(let entry, _):
      service.log.perform(payload: entry) { [self] in handleWriteResult($0) }
    case .read, .blockingRead:
      if ticket.readsLocally {
        service.log.readImmediately { [self] in executeRead(on: $0) }
      } else {
        service.log.attemptRead { [self] in executeRead(on: $0) }
      }
    case .evaluateReplies(let pending):
      service.host.execute(on: .stateMachine) { [self] in
        finishAttempt(with: .success(makeOutput(pending)))
      }
    }
  }

  private func handleWriteResult(_ result: Result<KeyspaceMachine.Output, ReplicatedLogError>) {
    switch result {
    case .success(let output):
      finishAttempt(with: .success(makeOutput(output.replies, at: output.index)))
    case .failure(let error): finishAttempt(with: .failure(error))
    }
  }

  private func executeRead(on result: Result<KeyspaceMachine, ReplicatedLogError>) {
    switch result {
    case .success(let machine): finishAttempt(with: executeRead(on: machine))
    case .failure(let error): finishAttempt(with: .failure(error))
    }
  }

  private func executeRead(on machine: KeyspaceMachine) -> AttemptResult {
    switch work {
    case .read(let batch):
      var replies: [OutboundReply] = []
      machine.keyspace.execute(batch.requests, bytesMax: Self.replyBytesMax) {
        replies.append(makeOutboundReply($0))
      }
      let remainder = batch.remainder(after: replies.count)
      return .success(
        Output(
          replies: replies, remainder: remainder.map(ConnectionStateMachine.Remainder.requests)))
    case .blockingRead(let read, let reader):
      machine.blockedReaders.add(reader, read, in: machine.keyspace)
      return .readerRegistered
    case .write, .evaluateReplies: preconditionFailure("operation is not a read")
    }
  }

  /// Evaluates the `pending` replies in order until their total size reaches about `replyBytesMax`.
  /// Any replies not yet evaluated become the output's `remainder`. Evaluation can be slow, so do
  /// not call this method on the event loop.
  private func makeOutput(_ pending: [PendingReply], at index: LogIndex = 0) -> Output {
    var replies: [OutboundReply] = []
    PendingReply.evaluate(pending, bytesMax: Self.replyBytesMax) {
      replies.append(makeOutboundReply($0))
    }
    let remainder = pending[replies.count...]
    return Output(
      index: index, replies: replies,
      remainder: remainder.isEmpty ? nil : .replies(Array(remainder)))
  }

  private func makeOutboundReply(_ reply: Reply) -> OutboundReply {
    guard let transaction, case .array(let items) = reply else {
      return OutboundReply(reply, ticket.version)
    }
    return OutboundReply(transaction.mergeReplies(items), ticket.version)
  }

  // MARK: Completion

  private func finishAttempt(with result: consuming AttemptResult) {
    self.attemptResult = result
    service.host.execute { [self] in handleAttemptResult() }
  }

  private func handleAttemptResult() {
    switch attemptResult {
    case .success(let output): client.finish(ticket, output)
    case .readerRegistered: client.startBlockTimeout(ticket)
    case .failure(let failure):
      let error = service.log.preparedRuntime.explain(failure)
      guard !shouldRetry(after: error) else {
        return service.host.execute(at: service.host.now + Self.retryInterval) { [self] in retry() }
      }
      let replies = Array(repeating: makeOutboundReply(error.reply), count: work.requestCount)
      client.finish(ticket, Output(replies: replies))
    }
  }

  /// Returns `true` for a `notLeader` or `storage` error, provided that the node is still running
  /// as a member and `leaderTimeout` has not elapsed.
  ///
  /// Both errors mean that the attempt had no effect. A retry after a `storage` error can succeed
  /// if a node with free disk space becomes the leader.
  private func shouldRetry(after error: ReplicatedLogError) -> Bool {
    [.notLeader, .storage].contains(error.code) && service.log.outcome == nil
      && service.host.now < startedAt + service.options.leaderTimeout
      && !error.isFromRemovedNode
  }

  private func retry() {
    if client.isWaiting(for: ticket) { start() }
  }
}
