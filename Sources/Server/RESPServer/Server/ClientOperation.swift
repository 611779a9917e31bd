// ClientOperation: what a client has the node do, on its way there and back.
//
// What must always hold: it is tried again only while nothing was done, and somebody waits for it; who does is told once what
// became of it, on the loop. One object is all that it takes, whoever has it in hand.

import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import RaftLog

/// In one place at a time: on the loop, in the log, on the state machine's lane.
final class ClientOperation: @unchecked Sendable {
  enum Work {
    /// So many requests, which are an entry of the log.
    case write(Bytes, count: Int)
    /// Requests that only ask.
    case read(RequestBatch)
    /// Says more of what was carried out.
    case lookUp([PendingReply])
    /// Waits for what is behind that which a client knows of some streams.
    case follow(StreamRead, BlockedReader)

    /// Requests that wait for an answer.
    fileprivate var count: Int {
      switch self {
      case .write(_, let count): count
      case .read(let batch): batch.requests.count
      case .lookUp, .follow: 1
      }
    }
  }

  /// What became of requests that were carried out together.
  struct Outcome {
    /// The entry that changed something; 0 for none.
    var index: LogIndex = 0
    /// To the first requests, at least one.
    var answers: [OutboundReply]
    /// To be looked at once the client has made room.
    var rest: ConnectionStateMachine.Rest?
  }

  private let work: Work
  private let client: ClientHandler
  private let ticket: ConnectionStateMachine.Ticket
  private let transaction: QueuedTransaction?
  private let service: ClientService
  private let since: Duration
  /// What it comes back with.
  private var end = End.followed

  private enum End {
    case outcome(Outcome)
    /// The client is told by somebody else, as soon as there is an entry.
    case followed
    case failure(ReplicatedLogError)
  }

  /// Bytes of answers that are made for a client before it has to take some.
  private static let answersBytes = 4 << 20
  /// How long it takes to ask again whether somebody leads.
  static let pause = Duration.milliseconds(10)

  /// - Parameter transaction: whose answers are one; nil where each request is answered by itself.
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

  // MARK: There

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
      var answers: [OutboundReply] = []
      machine.keyspace.answer(batch.requests, bytesMax: Self.answersBytes) {
        answers.append(answer($0))
      }
      let rest = batch.rest(behind: answers.count)
      return .outcome(
        Outcome(answers: answers, rest: rest.map(ConnectionStateMachine.Rest.requests)))
    case .follow(let read, let follower):
      machine.followers.add(follower, read, in: machine.keyspace)
      return .followed
    case .write, .lookUp: preconditionFailure("only who reads looks at the keys")
    }
  }

  /// Looks answers up, and encodes long ones: not on the loop.
  private func outcome(_ pending: [PendingReply], at index: LogIndex = 0) -> Outcome {
    var answers: [OutboundReply] = []
    PendingReply.lookUp(pending, bytesMax: Self.answersBytes) { answers.append(answer($0)) }
    let rest = pending[answers.count...]
    return Outcome(
      index: index, answers: answers, rest: rest.isEmpty ? nil : .replies(Array(rest)))
  }

  private func answer(_ reply: Reply) -> OutboundReply {
    guard let transaction, case .array(let items) = reply else {
      return OutboundReply(reply, ticket.version)
    }
    return OutboundReply(transaction.replies(items), ticket.version)
  }

  // MARK: Back

  private func goBack(with end: consuming End) {
    self.end = end
    service.host.execute { [self] in comeBack() }
  }

  private func comeBack() {
    switch end {
    case .outcome(let outcome): client.finish(ticket, outcome)
    case .followed: client.isFollowed(ticket)
    case .failure(let error):
      guard !mayTryAgain(after: error) else {
        return service.host.execute(at: service.host.now + Self.pause) { [self] in tryAgain() }
      }
      let answers = Array(repeating: answer(error.reply), count: work.count)
      client.finish(ticket, Outcome(answers: answers))
    }
  }

  /// True where nothing was done: another node may have room, and lead. This one may be over.
  private func mayTryAgain(after error: ReplicatedLogError) -> Bool {
    [.notLeader, .storage].contains(error.code) && service.log.outcome == nil
      && service.host.now < since + service.settings.leaderTimeout
  }

  private func tryAgain() {
    if client.isWaiting(for: ticket) { begin() }
  }
}
