import LogFormat
import NIOCore
import RESPCodec
import RESPKeyspace
import RaftLog

/// Runs a command with which a client waits or polls for records: an `XREAD BLOCK`, an `XREADGROUP`,
/// an `XCLAIM` or an `XAUTOCLAIM`.
///
/// The command first runs as a linearizable read. It is proposed only if it would change a consumer
/// group, so idle consumers write nothing to the log. If another consumer gets the records first, a
/// blocking read starts over.
///
/// Invariant: `end` only cuts a wait short. It has no effect before the streams have been checked or
/// while a proposal is in flight, because its reply would hide records.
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
  private let loop: any EventLoop

  private var reader: BlockedReader?
  /// Whether `BlockedReaders` has promised records to the reader.
  private var isWoken = false
  private var isProposing = false
  /// The reply with which to end the command if the check or the proposal in flight finds nothing.
  private var pendingEnd: Reply?
  private var timer: Scheduled<Void>?
  /// The time at which the reader was first registered.
  private(set) var blockedSince: Duration?

  init(
    _ request: Request, _ ticket: ConnectionStateMachine.Ticket, for client: ClientHandler,
    _ service: ClientService, on loop: any EventLoop
  ) {
    (self.request, self.ticket, self.client) = (request, ticket, client)
    (self.service, self.loop) = (service, loop)
  }

  var isBlocking: Bool { request.command.blocks }

  func start() {
    let (host, empty) = (service.host, client.makeReplyBuilder(ticket))
    let state = BlockedReader { [self] event in
      guard case .reply(let reply) = event else {
        host.execute { [self] in
          isWoken = true
          propose()
        }
        return
      }
      var builder = empty
      if !builder.add(reply) { _ = builder.add(.noReplyMemory) }
      host.execute { [self, output = builder.output] in client.finish(ticket, output) }
    }
    reader = state
    ClientOperation(.poll(request, state, self), for: client, ticket, nil, service).start()
  }

  /// Starts the timeout, because the reader has been registered. An earlier start would let the
  /// timeout send a null reply before the streams had been checked.
  func didBlock() {
    guard client.isWaiting(for: ticket), blockedSince == nil else { return }
    if let pendingEnd { return client.finish(ticket, pendingEnd) }
    blockedSince = service.host.now
    guard let timeout = request.command.blockingRead?.blockMilliseconds, timeout > 0 else { return }
    timer = loop.scheduleTask(in: .milliseconds(timeout)) { [self] in end(with: .nullArray) }
  }

  /// Proposes the command, because it would change a group.
  func propose() {
    guard client.isWaiting(for: ticket) else { return releaseReader() }
    isProposing = true
    ClientOperation(.admit(request.batch), for: client, ticket, nil, service).start()
  }

  /// Ends the command with `reply` as soon as it would wait.
  func end(with reply: Reply) {
    let isWaiting = blockedSince != nil && !isProposing
    if isWaiting { client.finish(ticket, reply) } else { pendingEnd = pendingEnd ?? reply }
  }

  /// Returns `true` if `output` is that of a proposal that found no records, and the poll continues.
  func retries(after output: ClientOperation.Output) -> Bool {
    guard isProposing, isBlocking, case .small(.nullArray, _)? = output.replies.first else {
      return false
    }
    isProposing = false
    releaseReader()
    if let pendingEnd { client.finish(ticket, pendingEnd) } else { start() }
    return true
  }

  /// Releases the timer and the reader, because the command has ended.
  func cancel() {
    timer.take()?.cancel()
    releaseReader()
  }

  private func releaseReader() {
    reader.take()?.cancel()
    guard exchange(&isWoken, with: false),
      let keys = request.command.blockingRead?.sources.map(\.key)
    else {
      return
    }
    service.log.readImmediately { result in
      guard case .success(let machine) = result else { return }
      machine.blockedReaders.wake(keys, in: machine.keyspace)
    }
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
