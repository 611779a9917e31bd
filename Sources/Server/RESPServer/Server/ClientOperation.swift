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
/// This one object carries all of the operation's state from the event loop through the log and the
/// state machine lane and back. Only one thread accesses it at a time, so it needs no lock.
final class ClientOperation: @unchecked Sendable {
  enum Work {
    /// Proposes a log entry that contains `count` requests.
    case write(Bytes, count: Int)
    /// Executes a batch of read-only requests.
    case read(RequestBatch)
    /// Evaluates the remaining replies of a transaction that has already been applied.
    case lookUp([PendingReply])
    /// Executes an `XREAD BLOCK`, and registers the reader if no entries are available.
    case follow(StreamRead, BlockedReader)

    /// The number of error replies to send if the operation fails.
    fileprivate var count: Int {
      switch self {
      case .write(_, let count): count
      case .read(let batch): batch.requests.count
      case .lookUp, .follow: 1
      }
    }
  }

  /// The result of executing a batch of requests.
  struct Outcome {
    /// The log index of the write, or 0 if the operation wrote nothing.
    var index: LogIndex = 0
    /// The replies to a non-empty prefix of the requests.
    var answers: [OutboundReply]
    /// The work to resume once the client can accept more replies.
    var rest: ConnectionStateMachine.Rest?
  }

  private let work: Work
  private let client: ClientHandler
  private let ticket: ConnectionStateMachine.Ticket
  private let transaction: QueuedTransaction?
  private let service: ClientService
  private let since: Duration
  /// The result of the latest attempt, stored for the hop back to the event loop.
  private var end = End.followed

  private enum End {
    case outcome(Outcome)
    /// The read was handed to `BlockedReaders`, which delivers the reply.
    case followed
    case failure(ReplicatedLogError)
  }

  /// The number of reply bytes after which an operation defers its remaining requests.
  private static let answersBytes = 4 << 20
  /// The delay before a failed attempt is retried. `WAIT` polls at the same interval.
  static let pause = Duration.milliseconds(10)

  /// Creates an operation. For `EXEC`, pass the queued `transaction` so that its precomputed
  /// replies are merged into the result. Otherwise pass `nil`.
  init(
    _ work: consuming Work, of client: ClientHandler, _ ticket: ConnectionStateMachine.Ticket,
    _ transaction: consuming QueuedTransaction?, _ service: ClientService
  ) {
    self.work = work
    self.client = client
    self.ticket = ticket
    self.transaction = transaction
    self.service = service
    since = service.host.now
  }

  // MARK: Execution

  func begin() {
    switch work {
    case .write(let entry, _): service.log.perform(entry) { [self] in applied($0) }
    case .read, .follow:
      if ticket.isLocal {
        service.log.readLocally { [self] in look(at: $0) }
      } else {
        service.log.read { [self] in look(at: $0) }
      }
    case .lookUp(let pending):
      service.host.execute(on: .machine) { [self] in goBack(with: .outcome(outcome(pending))) }
    }
  }

  private func applied(_ result: Result<KeyspaceMachine.Output, ReplicatedLogError>) {
    switch result {
    case .success(let output):
      goBack(with: .outcome(outcome(output.replies, at: output.index)))
    case .failure(let error): goBack(with: .failure(error))
    }
  }

  private func look(at result: Result<KeyspaceMachine, ReplicatedLogError>) {
    switch result {
    case .success(let machine): goBack(with: look(at: machine))
    case .failure(let error): goBack(with: .failure(error))
    }
  }

  private func look(at machine: KeyspaceMachine) -> End {
    switch work {
    case .read(let batch):
      var replies: [OutboundReply] = []
      machine.keyspace.answer(batch.requests, bytesMax: Self.answersBytes) {
        replies.append(answer($0))
      }
      let remainder = batch.rest(behind: replies.count)
      return .outcome(
        Outcome(answers: replies, rest: remainder.map(ConnectionStateMachine.Rest.requests)))
    case .follow(let read, let reader):
      machine.followers.add(reader, read, in: machine.keyspace)
      return .followed
    case .write, .lookUp: preconditionFailure("operation is not a read")
    }
  }

  /// Evaluates pending replies and encodes the large ones. This is too slow for the event loop.
  private func outcome(_ pending: [PendingReply], at index: LogIndex = 0) -> Outcome {
    var replies: [OutboundReply] = []
    PendingReply.lookUp(pending, bytesMax: Self.answersBytes) { replies.append(answer($0)) }
    let remainder = pending[replies.count...]
    return Outcome(
      index: index, answers: replies, rest: remainder.isEmpty ? nil : .replies(Array(remainder)))
  }

  private func answer(_ reply: Reply) -> OutboundReply {
    guard let transaction, case .array(let items) = reply else {
      return OutboundReply(reply, ticket.version)
    }
    return OutboundReply(transaction.replies(items), ticket.version)
  }

  // MARK: Completion

  private func goBack(with result: consuming End) {
    self.end = result
    service.host.execute { [self] in comeBack() }
  }

  private func comeBack() {
    switch end {
    case .outcome(let output): client.finish(ticket, output)
    case .followed: client.isFollowed(ticket)
    case .failure(let error):
      guard !mayTryAgain(after: error) else {
        return service.host.execute(at: service.host.now + Self.pause) { [self] in tryAgain() }
      }
      let replies = Array(repeating: answer(error.reply), count: work.count)
      client.finish(ticket, Outcome(answers: replies))
    }
  }

  /// Returns whether to retry, which requires that the node is running and `leaderTimeout` has not
  /// elapsed.
  ///
  /// Both retryable errors mean that the attempt had no effect. After a storage error, a node with
  /// free disk space may become the leader.
  private func mayTryAgain(after error: ReplicatedLogError) -> Bool {
    [.notLeader, .storage].contains(error.code) && service.log.outcome == nil
      && service.host.now < since + service.settings.leaderTimeout
  }

  private func tryAgain() {
    if client.isWaiting(for: ticket) { begin() }
  }
}
