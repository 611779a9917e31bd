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
/// The operation moves between the event loop and the lanes. Only one thread accesses
/// it at a time, so it needs no lock.
final class ClientOperation: @unchecked Sendable {
  enum Work {
    /// Asks `WriteAdmission` about a batch that contains a write. The operation then continues as a
    /// `write` of the admitted requests, or replies with `OOM`.
    case admit(RequestBatch)
    /// Proposes a log entry that contains `count` requests.
    case write(Bytes, count: Int)
    /// Executes a batch of read-only requests.
    case read(RequestBatch)
    /// Evaluates the remaining replies of a transaction that has already been applied.
    case evaluateReplies([PendingReply])
    /// Executes a poll as a read. If it blocks and finds no records, registers the reader.
    case poll(StreamPoll.Request, BlockedReader, StreamPoll)
    /// Reads the keyspace's version for `WATCH`.
    case watch

    /// The number of error replies to send if the operation fails.
    fileprivate var requestCount: Int {
      switch self {
      case .write(_, let count): count
      case .admit(let batch), .read(let batch): batch.requests.count
      case .evaluateReplies, .poll, .watch: 1
      }
    }
  }

  /// The result of executing a batch of requests.
  struct Output {
    /// The log index of the write, or 0 if the operation wrote nothing.
    var index: LogIndex = 0
    /// The replies to a prefix of the requests. It is empty only if the clients' memory budget has
    /// no room for the first reply of a read.
    var replies: [OutboundReply]
    /// The work to resume once the client can accept more replies.
    var remainder: ConnectionStateMachine.Remainder?
    /// The bytes that `ReplyBuilder` has charged to the clients' memory budget.
    var reservedBytes = 0
    /// The first entry that holds a record of the replies or the remainder, or `max`.
    var pinIndex = LogIndex.max
    /// The result of `Work.watch`.
    var watchVersion: LogIndex?
  }

  private var work: Work
  private let client: ClientHandler
  private let ticket: ConnectionStateMachine.Ticket
  private let transaction: QueuedTransaction?
  private let service: ClientService
  private let startedAt: Duration
  /// The memory that the client used when the operation was created.
  private let clientBytes: Int
  /// The growth that `WriteAdmission` has reserved, or `nil` unless a write has been admitted.
  private var admittedBytes: Int?
  private var isSlowWrite = false
  /// Whether the keyspace has been read for `WriteAdmission` since the operation began.
  private var wasChecked = false
  /// The result of the latest attempt, stored for the hop back to the event loop.
  private var attemptResult = AttemptResult.readerRegistered

  /// Set this before `start` if the work is that of a `NarrowedRead`.
  var narrowedRead: NarrowedRead?
  private var options = ProposalOptions()
  /// Whether `options` has the write's true use of space, instead of assuming growth.
  private var isClassified = false

  private enum AttemptResult {
    case success(Output)
    /// The read was handed to `BlockedReaders`, which delivers the reply.
    case readerRegistered
    /// The poll would change a consumer group.
    case needsProposal(NarrowedRead?)
    /// The write was rejected because it might add consumers, but they all exist.
    case addsNothing
    /// The poll, or the first request of the batch, is too slow for the state machine lane.
    case needsCopy
    /// The keyspace was read for `WriteAdmission`. The output is `nil` if it is within the limit.
    case checked(KeyspaceUsage, Output?)
    case failure(ReplicatedLogError)
  }

  /// From this size, parsing a batch, encoding it and copying it to the log take a turn each.
  static let largeBatchBytesMin = 1 << 20
  /// How long writes wait on full disks, which is enough for a peer with space to become the leader.
  private static let spaceTimeout = Duration.seconds(1)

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
    clientBytes = client.chargedBytes
  }

  // MARK: Execution

  func start() {
    if client.eviction != nil || service.isDiskStalled, failIfEvicted() { return }
    switch work {
    case .admit(let batch): proceed(with: batch, service.admission.decide(batch))
    case .write(let entry, _):
      service.log.perform(payload: entry, options: options) { [self] in handleWriteResult($0) }
    case .poll(let request, _, _) where request.batch.isWrite:
      service.log.attemptRead { [self] in executeRead(on: $0) }
    case .read, .poll, .watch:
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

  /// Fails the operation if the disk hangs, or if the outage has already outlasted `leaderTimeout`.
  /// Otherwise each batch of a pipeline would wait again before the connection could close.
  private func failIfEvicted() -> Bool {
    // The transaction has been applied, so the error would be false.
    if case .evaluateReplies = work { return false }
    // A command could still commit, but its reply might never get the records that it consumed.
    let stall = service.isDiskStalled && !ticket.readsLocally ? service.log.runtime.outage : nil
    if let stall { client.evict(in: stall) }
    guard let outage = stall ?? client.eviction,
      stall != nil || service.host.now >= outage.cutoff + service.options.leaderTimeout
    else { return false }
    releaseAdmission()
    fail(with: outage.error.reply)
    return true
  }

  /// Whether the client still waits for the result.
  var isAwaited: Bool { client.isWaiting(for: ticket) }

  func proceed(with batch: RequestBatch, _ decision: WriteAdmission.Decision) {
    switch decision {
    case .propose(var count, let reservedBytes):
      admittedBytes = reservedBytes
      isClassified = isClassified || service.host.now < service.admission.spaceShortageEnd
      if isClassified { (count, options.spaceUse) = batch.run(ofFirst: count) }
      var admitted = batch
      if let rest = batch.remainder(after: count) {
        client.postpone(rest)
        admitted = RequestBatch(batch.requests[..<count])
      }
      let entry = admitted.encodeEntry()
      work = .write(entry, count: count)
      (options.stateBytes, options.isSpaceShort) = (
        admitted.stateBytes(for: options.spaceUse), isClassified
      )
      if entry.count > service.batchBytesMax,
        admitted.requests.contains(where: { admitted.demand(of: $0).hasRecords })
      {
        options.spaceUse = .records
      }
      isSlowWrite = admitted.isSlow
      if isSlowWrite { return service.admission.beginSlowWrite(retry) }
      guard admitted.memoryBytes >= Self.largeBatchBytesMin else { return start() }
      service.turns.run(in: .clients, start)
    case .wait: service.admission.wait(with: batch, for: self)
    case .check(let limit, let growth):
      // Checks must not repeat forever while other writes move the keyspace across the limit. After
      // one check, this node is up to date, so its own observation justifies a rejection.
      let wasFull = wasChecked && service.admission.isSynchronized
      if wasChecked, !wasFull, hasTimedOut { return fail(with: .unknownMemoryUsage) }
      service.log.attemptRead { [self] result in
        switch result {
        case .success(let machine):
          let isFull = wasFull || machine.keyspace.usedBytes > limit
          let requests = batch.requests.prefix { request in
            !batch.isWrite(request) || batch.demand(of: request).growth >= growth
          }
          let output = isFull ? reject(Array(requests), of: batch, machine) : nil
          finishAttempt(with: .checked(machine.usage, output))
        case .failure(let error): finishAttempt(with: .failure(error))
        }
      }
    }
  }

  /// Rejects the writes among the first `requests` of a batch, and executes the reads.
  private func reject(
    _ requests: [Request], of batch: RequestBatch, _ machine: KeyspaceMachine, error: Reply? = nil
  ) -> Output {
    makeOutput(for: batch) { emit in
      machine.keyspace.executeWithoutGrowth(
        requests, error: error, bytesMax: ReplyBuilder.bytesMax, emit)
    }
  }

  private func handleWriteResult(_ result: Result<KeyspaceMachine.Output, ReplicatedLogError>) {
    switch result {
    case .success(var output):
      if let narrowedRead, case .ready(let reply) = output.replies[0] {
        output.replies[0] = .ready(narrowedRead.complete(reply))
      }
      finishAttempt(with: .success(makeOutput(output.replies, at: output.index)))
    case .failure(let error): finishAttempt(with: .failure(error))
    }
  }

  private func executeRead(on result: Result<KeyspaceMachine, ReplicatedLogError>) {
    switch result {
    case .success(let machine): executeRead(on: machine.keyspace, machine.blockedReaders)
    case .failure(let error): finishAttempt(with: .failure(error))
    }
  }

  /// Executes a read, either on the state machine lane or, without its `readers`, on a copy.
  private func executeRead(on keyspace: consuming Keyspace, _ readers: BlockedReaders?) {
    keyspace.localTime = service.log.runtime.time.milliseconds
    let steps = readers == nil ? nil : service.options.inlineStepsMax
    switch work {
    case .read(let batch):
      let stepsMax = steps.map { $0 + $0 * batch.requests.count / 64 } ?? .max
      finishAttempt(with: execute(batch, on: keyspace, stepsMax: stepsMax))
    case .poll(let request, let reader, _):
      switch keyspace.poll(request.command, stepsMax: steps ?? .max) {
      case .tooSlow: finishAttempt(with: .needsCopy)
      case .changesGroup:
        finishAttempt(with: .needsProposal(NarrowedRead(request, keeping: keyspace.activeSources)))
      case .reply(let reply):
        guard reply == .nullArray, let blocking = request.command.blockingRead else {
          return finishAttempt(with: .success(makeOutput(for: request.batch) { $0(reply) }))
        }
        // Replace `$` with the stream's current last ID. Evaluating it later would skip records.
        let read = keyspace.resolvePositions(blocking).withDistinctKeys
        if let readers { return register(reader, read, with: readers, in: keyspace) }
        service.log.readWhenAvailable { [self] machine in
          register(reader, read, with: machine.blockedReaders, in: machine.keyspace)
        }
      }
    case .watch:
      let output = Output(replies: [.small(.ok, ticket.version)], watchVersion: keyspace.version)
      finishAttempt(with: .success(output))
    case .admit, .write, .evaluateReplies: preconditionFailure("operation is not a read")
    }
  }

  private func register(
    _ reader: BlockedReader, _ read: StreamRead, with readers: BlockedReaders, in keyspace: Keyspace
  ) {
    // The poll must learn that it is blocked before it can be woken.
    finishAttempt(with: .readerRegistered)
    readers.add(reader, read, in: keyspace, of: service.log)
  }

  private func execute(_ batch: RequestBatch, on keyspace: Keyspace, stepsMax: Int) -> AttemptResult
  {
    var hasReply = false
    let output = makeOutput(for: batch) { emit in
      keyspace.execute(batch.requests, bytesMax: ReplyBuilder.bytesMax, stepsMax: stepsMax) {
        hasReply = true
        emit($0)
      }
    }
    return hasReply ? .success(output) : .needsCopy
  }

  private func executeOnCopy() {
    let deadline = service.host.now + .seconds(1)
    // A client that has given up looks like one that has only closed its sending side.
    let isWanted = { [self] in
      guard client.isInputClosed, service.host.now >= deadline else { return isAwaited }
      service.deliver { [self] in fail(with: .slowReadAbandoned) }
      return false
    }
    service.slowReads.add(
      .init(isWanted: isWanted) { [self] result in
        switch result {
        case .success(let keyspace): executeRead(on: keyspace, nil)
        case .failure(let error): finishAttempt(with: .failure(error))
        }
      })
  }

  private func makeReplyBuilder() -> ReplyBuilder {
    ReplyBuilder(service.clients, ticket.version, transaction, clientBytes: clientBytes)
  }

  /// Collects the replies that `execute` emits while the clients' memory budget has room. The
  /// requests without a reply become the remainder.
  private func makeOutput(for batch: RequestBatch, _ execute: ((Reply) -> Void) -> Void) -> Output {
    var (builder, hasRoom) = (makeReplyBuilder(), true)
    execute { if hasRoom { hasRoom = builder.add($0) } }
    var output = builder.output
    output.remainder = batch.remainder(after: output.replies.count).map { .requests($0) }
    return output
  }

  /// Evaluates the first `pending` replies. Evaluation can be slow, so do not call this method on
  /// the event loop.
  private func makeOutput(_ pending: [PendingReply], at index: LogIndex = 0) -> Output {
    var builder = makeReplyBuilder()
    builder.add(pending, at: index)
    return builder.output
  }

  // MARK: Completion

  private func finishAttempt(with result: consuming AttemptResult) {
    self.attemptResult = result
    let index: LogIndex =
      switch attemptResult {
      case .success(let output), .checked(_, let output?): output.pinIndex
      default: .max
      }
    guard index == .max else {
      return service.deliver(pinning: index) { [self] in handleAttemptResult() }
    }
    // This equals `deliver`, but usually saves the allocation of a closure.
    service.host.execute { [self] in
      if !service.turns.runNow({ handleAttemptResult() }) {
        service.turns.enqueue(in: .clients, handleAttemptResult)
      }
    }
  }

  private func handleAttemptResult() {
    // Move the result out. The lane keeps the operation alive until it has served all ready
    // requests, which can be long after the client has released the memory of these replies.
    switch exchange(&attemptResult, with: .readerRegistered) {
    case .success(let output): finish(with: output)
    case .readerRegistered: if case .poll(_, _, let poll) = work { poll.didBlock() }
    case .needsProposal(let read): if case .poll(_, _, let poll) = work { poll.propose(read) }
    case .addsNothing:
      (options.spaceUse, options.stateBytes) = (.deletion, 0)
      retry()
    case .needsCopy: executeOnCopy()
    case .checked(let usage, let output):
      service.admission.synchronize(with: usage, at: service.host.now)
      wasChecked = true
      if let output { finish(with: output) } else { retry() }
    case .failure(let failure) where failure.isLackOfSpace: handleLackOfSpace(failure)
    case .failure(let failure):
      let error = service.log.runtime.explain(failure)
      guard !shouldRetry(after: error) else { return retryLater() }
      releaseAdmission(isOutcomeUnknown: error.mayHaveTakenEffect)
      if let outage = service.log.runtime.outage { client.evict(in: outage) }
      fail(with: error.reply)
    }
  }

  private func finish(with output: Output) {
    if output.replies.isEmpty, output.remainder != nil {
      return hasTimedOut ? fail(with: .noReplyMemory) : retryLater()
    }
    if output.index > 0, options.spaceUse == .growth { service.admission.fullSince = nil }
    releaseAdmission()
    client.finish(ticket, output)
  }

  private func fail(with reply: Reply) {
    let replies = Array(repeating: OutboundReply(reply, ticket.version), count: work.requestCount)
    client.finish(ticket, Output(replies: replies))
  }

  private func releaseAdmission(isOutcomeUnknown: Bool = false) {
    guard let bytes = admittedBytes.take() else { return }
    if isSlowWrite { service.admission.endSlowWrite() }
    service.admission.release(bytes, isOutcomeUnknown: isOutcomeUnknown)
  }

  private var hasTimedOut: Bool { service.host.now >= startedAt + service.options.leaderTimeout }

  /// Returns whether to retry after `error`. Only errors that mean that the attempt had no effect
  /// qualify, and only while the node is running as a member. A version may be inactive merely
  /// because this node lags.
  private func shouldRetry(after error: ReplicatedLogError) -> Bool {
    guard [.notLeader, .storage, .inactiveVersion].contains(error.code),
      service.log.outcome == nil, !error.isFromRemovedNode
    else { return false }
    return !hasTimedOut
  }

  /// Proposes the write again, or the part of it that needs less space, or rejects it.
  private func handleLackOfSpace(_ error: ReplicatedLogError) {
    guard case .write(let entry, _) = work else { preconditionFailure("only writes need space") }
    let (admission, now) = (service.admission, service.host.now)
    var batch: RequestBatch { RequestBatch(try! Transaction(decoding: entry)!.requests) }
    admission.spaceShortageEnd = now + Self.spaceTimeout
    guard exchange(&isClassified, with: true) else {
      releaseAdmission()
      work = .admit(batch)
      return retry()
    }
    var waits = error.code == .overloaded && !(options.spaceUse.addsData && hasTimedOut)
    if error.code == .storage {
      admission.fullSince = admission.fullSince ?? now
      waits =
        !hasTimedOut
        && ([.deletion, .reset].contains(options.spaceUse)
          || now < admission.fullSince! + Self.spaceTimeout)
    }
    guard !waits else { return retryLater() }
    let isDelivery = options.spaceUse == .delivery || options.spaceUse == .claim
    service.log.attemptRead { [self, batch] result in
      switch result {
      case .success(let machine) where isDelivery && batch.addsNothing(to: machine.keyspace):
        finishAttempt(with: .addsNothing)
      case .success(let machine):
        finishAttempt(
          with: .success(reject(batch.requests, of: batch, machine, error: error.reply)))
      case .failure(let error): finishAttempt(with: .failure(error))
      }
    }
  }

  private func retryLater() { service.log.runtime.retryLater(retry) }

  private func retry() {
    guard client.isWaiting(for: ticket) else { return releaseAdmission() }
    start()
  }
}

extension Reply {
  fileprivate static let slowReadAbandoned = Reply.error(
    "OVERLOADED other slow reads are waiting; try again, and keep the connection open")

  fileprivate static let unknownMemoryUsage = Reply.error(
    "OVERLOADED the node cannot check maxmemory, because other writes keep ending with an unknown "
      + "outcome; try again")
}
