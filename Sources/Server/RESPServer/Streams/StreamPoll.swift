import LogFormat
import RESPCodec
import RESPKeyspace
import RaftLog

/// Runs a command with which a client waits or polls for records: an `XREAD BLOCK`, an `XREADGROUP`,
/// an `XCLAIM` or an `XAUTOCLAIM`.
///
/// The command first runs as a linearizable read. It is proposed only if it would change a consumer
/// group, so idle consumers write nothing to the log. If another consumer gets the records first, a
/// blocking read or a `NarrowedRead` starts over.
///
/// Invariant: `end` only cuts a wait short. A null reply follows a last check of the streams, and no
/// reply is sent while a proposal is in flight, because either would hide records.
///
/// Use this class only on the event loop.
final class StreamPoll: @unchecked Sendable {
  /// A parsed command and its arguments.
  struct Request {
    let command: Command
    let batch: RequestBatch
  }

  private let request: Request
  let ticket: ConnectionStateMachine.Ticket
  private let client: ClientHandler
  private let service: ClientService

  private var reader: BlockedReader?
  /// Whether `reader` has been passed to `BlockedReaders`.
  private var isRegistered = false
  private var isProposing = false
  /// Whether the latest proposal omitted streams.
  private var isNarrowed = false
  private var proposalCount = 0
  /// The reply with which to end the command if the check or the proposal in flight finds nothing.
  private var pendingEnd: Reply?
  private var timeout: ClientTimers.Timer?
  /// The time at which the reader was first registered.
  private(set) var blockedSince: Duration?

  /// The number of proposals after which a read that does not block names all of its streams. Its
  /// reply is then final, so it cannot lose to other consumers forever.
  private static let narrowedProposalsMax = 8

  init(
    _ request: Request, _ ticket: ConnectionStateMachine.Ticket, for client: ClientHandler,
    _ service: ClientService
  ) {
    (self.request, self.ticket, self.client) = (request, ticket, client)
    self.service = service
  }

  var isBlocking: Bool { request.command.blocks }

  func start() {
    let empty = client.makeReplyBuilder(ticket)
    let state = BlockedReader { [self] event in
      switch event {
      case .recordsAvailable(let sources):
        let narrowed = NarrowedRead(request) { _ in sources }
        service.deliver { [self] in propose(narrowed) }
      case .ended: service.deliver { [self] in client.finish(ticket, .nullArray) }
      case .reply(let reply):
        var builder = empty
        if !builder.add(reply) { _ = builder.add(.noReplyMemory) }
        let output = builder.output
        service.deliver(pinning: output.pinIndex) { [self] in client.finish(ticket, output) }
      }
    }
    (reader, isRegistered) = (state, false)
    ClientOperation(.poll(request, state, self), for: client, ticket, nil, service).start()
  }

  /// Starts the timeout, because the reader has been registered. An earlier start would let the
  /// timeout send a null reply before the streams had been checked.
  func didBlock() {
    guard client.isWaiting(for: ticket) else { return }
    isRegistered = true
    if let reply = pendingEnd.take() { return end(with: reply) }
    guard blockedSince == nil else { return }
    blockedSince = service.host.now
    client.resumeReading()
    guard let time = request.command.blockingRead?.blockMilliseconds, time > 0 else { return }
    service.timers.set(&timeout, in: .milliseconds(time)) { [self] in end(with: .nullArray) }
  }

  /// Proposes the command, because it would change a group.
  func propose(_ narrowed: NarrowedRead?) {
    let narrowed = isBlocking || proposalCount < Self.narrowedProposalsMax ? narrowed : nil
    (isProposing, isNarrowed, proposalCount) = (true, narrowed != nil, proposalCount + 1)
    guard client.isWaiting(for: ticket) else { return }
    let batch = narrowed?.batch ?? request.batch
    let operation = ClientOperation(.admit(batch), for: client, ticket, nil, service)
    operation.narrowedRead = narrowed
    operation.start()
  }

  /// Ends the command with `reply` as soon as it would wait.
  func end(with reply: Reply) {
    let isFirst = pendingEnd == nil
    pendingEnd = pendingEnd ?? reply
    guard isRegistered, !isProposing, let reader else { return }
    guard reply == .nullArray else { return client.finish(ticket, reply) }
    guard isFirst else { return }
    service.log.readImmediately { [self] result in
      if case .success(let machine) = result {
        return machine.blockedReaders.end(reader, in: machine.keyspace)
      }
      service.deliver { [self] in if !isProposing { client.finish(ticket, reply) } }
    }
  }

  /// Returns `true` if `output` is that of a proposal that found no records, and the poll continues.
  func retries(after output: ClientOperation.Output) -> Bool {
    guard isProposing, isBlocking || isNarrowed, case .small(.nullArray, _)? = output.replies.first
    else { return false }
    isProposing = false
    releaseReader()
    if isBlocking, let pendingEnd { client.finish(ticket, pendingEnd) } else { start() }
    return true
  }

  /// Releases the timeout and the reader, because the command has ended.
  func cancel() {
    service.timers.cancel(&timeout)
    releaseReader()
  }

  private func releaseReader() {
    guard let reader = reader.take(), reader.cancel() else { return }
    service.log.readWhenAvailable { $0.blockedReaders.remove(reader, in: $0.keyspace) }
  }
}

extension Command {
  /// The read, if the command blocks when there are no records.
  var blockingRead: StreamRead? {
    switch self {
    case .read(.streamRead(let read)), .write(.readGroup(let read)):
      read.blockMilliseconds == nil ? nil : read
    default: nil
    }
  }

  var blocks: Bool { blockingRead != nil }
  var isWrite: Bool { if case .write = self { true } else { false } }
}
