package import LogBuffers
package import LogFormat
package import LogIO
package import Raft
package import RaftNode

/// The thread-safe interface of a running node, on which `ClusterNode` is built.
///
/// Every request completes exactly once, on an unspecified thread. The class is not generic over
/// the state machine, so that the append path is specialized within this module.
package final class NodeHandle: Sendable {
  /// The least time that a leadership transfer waits for a new leader after this node steps down.
  private static let successorTimeout = Duration.seconds(5)

  package let leaderTimeout: Duration
  package let host: any NodeHost
  private let applier: Applier
  private let loop: NodeDriver
  /// The same object as `loop.proposals`. Storing it here saves a retain for every proposal.
  private let proposals: ProposalPipeline
  private let dispatcher: StateMachineDispatcher

  /// Creates a node in a directory that the caller has locked.
  ///
  /// `onStop` is called once when the node has stopped, with nil after a clean shutdown.
  package init(
    _ options: ReplicatedLogOptions, host: any NodeHost, directory: any StorageDirectory,
    applier: Applier, leadership: LeadershipPublisher,
    onStop: @escaping @Sendable ((any Error)?) -> Void
  ) {
    leaderTimeout = options.leaderTimeout
    self.host = host
    self.applier = applier
    loop = NodeDriver(
      options, host: host, directory: directory, applier: applier, leadership: leadership,
      onStop: onStop)
    proposals = loop.proposals
    dispatcher = StateMachineDispatcher(loop, host: host, applier: applier)
  }

  /// The lowest `NodeOptions.stateBytesMax` of this node and the voters.
  package var stateBytesMax: Int? { loop.peers.stateLimits.lowest }

  /// This node's estimate of the time that an entry would get now. Any thread may read it.
  package var time: LogTime { loop.peers.time }

  /// See `Applier.activeVersion`.
  package var activeVersion: Int { applier.activeVersion }
  /// A committed index, which precedes the entry of every later proposal.
  package var appliedIndex: LogIndex { applier.steps }

  /// The current term if this node is the leader. Call this on the event loop.
  package var leaderTerm: Term? {
    guard let member = loop.stage.member, member.node.roleKind == .leader else { return nil }
    return member.node.term
  }

  /// Returns the size of the oldest records that the cleaner should move, and whether requests
  /// depend on that. The result is nil if there is nothing to do. Call this on the event loop.
  package func cleaningGoal(slackBytes: Int) -> (bytes: Int, isNeeded: Bool)? {
    guard let member = loop.stage.member else { return nil }
    // A snapshot that retains a lost entry can be neither backed up nor sent to a new member.
    if member.node.needsCleaning || member.node.lostEntry?.isRetained == true
      || member.node.compactedRetainedRange != nil
    {
      return (4 * member.node.budget.report.stepBytes, true)
    }
    return member.node.budget.recordBytesWorthMoving(slackBytes: slackBytes).map { ($0, false) }
  }

  /// See `Event.cleanerBlocked`. Call this on the event loop.
  package func setCleanerBlocked(_ isBlocked: Bool) { loop.step(.cleanerBlocked(isBlocked)) }

  /// The commit index, or 0 unless the node is running. Call this on the event loop.
  package var commitIndex: LogIndex { loop.stage.member?.node.commitIndex ?? 0 }

  // MARK: Lifecycle

  package func start() { host.execute { [loop] in loop.start() } }

  /// Begins a graceful shutdown.
  package func stop() { host.execute { [loop] in loop.stop() } }

  /// Makes the node report that it is shutting down and transfer leadership, before a server drains
  /// its clients. Call this on the event loop, where `completion` runs too.
  package func resign(then completion: @escaping @Sendable () -> Void) {
    loop.resign(then: completion)
  }

  /// Releases the threads and files of a node that has stopped.
  package func shutdown() async {
    // A call of the state machine cannot be interrupted. The event loop has no timers any more.
    let reminder = Task<Void, any Error> { [host, reporter = loop.reporter] in
      try await Task.sleep(for: .seconds(1))
      while true {
        if host.progress(of: .stateMachine) != nil { reporter.waitingForStateMachine() }
        try await Task.sleep(for: .seconds(10))
      }
    }
    await host.shutdown()
    reminder.cancel()
    loop.io.closeFiles()
  }

  /// Fails all pending requests after a simulated crash. The caller must ensure that no work is
  /// running on the host's event loop or lanes.
  package func abandon() {
    loop.finish(nil)
    applier.shutdown()
  }

  // MARK: For a `SharedHost`, on the event loop

  /// See `NodeDriver.hasRequests`.
  package var hasRequests: Bool { loop.hasRequests }

  package func wake() { loop.step(.wake) }

  package func releaseSpace(endingHolds: Bool) {
    loop.step(.releaseSpace(endingHolds: endingHolds))
    // A node that sleeps must report what it has freed.
    loop.stage.member?.sleep?.resumeTasks()
  }

  package func alarmDidFire() {
    loop.stage.member?.sleep?.resumeTasks()
    loop.step(.deadline)
  }

  package func receive(_ notice: SleepNotice, from peer: NodeID) {
    if let member = loop.stage.member { member.sleep?.receive(notice, from: peer, member) }
  }

  /// See `SleepCoordinator.isAffected`.
  package func isAffected(by peer: NodeID, isConnected: Bool) -> Bool {
    loop.stage.member.flatMap { $0.sleep?.isAffected(by: peer, isConnected: isConnected, $0) }
      ?? false
  }

  /// Call this on the event loop.
  package func isVoter(_ peer: NodeID) -> Bool {
    loop.stage.member?.node.status.configuration.configuration.isVoter(peer) == true
  }

  /// Call this on the event loop.
  package var isSoleVoter: Bool { loop.stage.member?.node.isSoleVoter == true }

  /// Call this on the lane, not on the event loop.
  package func closeFiles(of lane: HostLane) { loop.io.closeFiles(of: lane) }

  // MARK: Proposals

  /// Proposes entries atomically.
  package func submit(
    _ payloads: consuming [Bytes], options: ProposalOptions,
    _ reply: consuming @escaping @Sendable (RequestOutcome) -> Void
  ) {
    proposals.submit(
      ProposalQueue.Item(payloads: payloads, options: options, reply: reply),
      context: loop)
  }

  /// Proposes entries atomically and returns a promise for the position of the last one.
  package func enqueue(_ payloads: [Bytes], options: ProposalOptions) -> Promise<
    LogPosition, ReplicatedLogError
  > {
    let reply = Reply<LogPosition>()
    submit(payloads, options: options) { reply.complete($0.result) }
    return reply
  }

  /// Proposes entries atomically and returns the index of the last one once it is committed.
  package func append(_ payloads: [Bytes], options: ProposalOptions)
    async throws(ReplicatedLogError) -> LogIndex
  {
    try await enqueue(payloads, options: options).value().index
  }

  /// Proposes a command. The waiter's output type must be that of the node's state machine.
  @unsafe package func perform(
    _ command: Bytes, options: ProposalOptions, for waiter: AnyProposalWaiter
  ) {
    dispatcher.perform(command, options: options, for: waiter)
  }

  /// Proposes a control entry, and returns its index once this node has applied it.
  package func perform(_ entry: ControlEntry, fence: Term? = nil) async throws(ReplicatedLogError)
    -> LogIndex
  {
    try await Promise.awaiting { reply in
      dispatcher.perform(
        entry.encoded, options: entry.options(fence: fence),
        for: ProposalWaiter<LogIndex> { reply.complete($0) })
    }
  }

  // MARK: Reads

  /// Attempts a linearizable read. `waiter` must be a `ReadWaiter<Machine>`, where `Machine` is the
  /// type of the node's state machine.
  @unsafe package func read(_ waiter: AnyReadWaiter) { dispatcher.read(waiter) }

  /// Reads the local state, which may be stale. `waiter` must have the same type as for `read`.
  @unsafe package func readLocally(_ waiter: AnyReadWaiter) { dispatcher.readLocally(waiter) }

  /// Reads with the given consistency, and waits for a leader if it needs one. For each attempt,
  /// `waiter` returns a waiter that completes the promise, and has the same type as for `read`.
  @unsafe package func read<Value: Sendable>(
    _ consistency: ReadConsistency, waiter: (Promise<Value, ReplicatedLogError>) -> AnyReadWaiter
  ) async throws(ReplicatedLogError) -> Value {
    if case .applied(let index) = consistency {
      _ = try await waitUntilReadable(index, timeout: leaderTimeout)
    }
    return try await waitingForLeader(isForwarded: true) { reply in
      switch consistency {
      case .linearizable: dispatcher.read(waiter(reply))
      case .local, .applied: dispatcher.readCommitted(waiter(reply))
      }
    }
  }

  /// Waits until a local read reflects the entry at `index`, and returns the last entry that such a
  /// read reflects. Without a timeout, only a removal or a shutdown of the node ends the wait
  /// early.
  package func waitUntilReadable(_ index: LogIndex, timeout: Duration?)
    async throws(ReplicatedLogError) -> LogIndex
  {
    let deadline = timeout.map { host.now + $0 }
    return try await onLoop { loop, reply in
      loop.indexWaiters.add(.init(index: index, deadline: deadline, reply: reply), context: loop)
    }
  }

  /// Reads the applied index and the retained range.
  package func appliedState(_ consistency: ReadConsistency) async throws(ReplicatedLogError)
    -> AppliedState
  {
    try await unsafe read(consistency) { SummaryWaiter($0) }
  }

  /// Returns the result of the command with this idempotency key, if any, as a linearizable read.
  package func result<Output>(of key: Bytes, _ codec: CommandCodec<some Any, Output>)
    async throws(ReplicatedLogError) -> (output: Output, index: LogIndex)?
  {
    let state = try await unsafe read(.linearizable) { SummaryWaiter($0, key: key) }
    return try state.record?.result(at: state.index, codec: codec.output)
  }

  /// Makes one attempt at a linearizable read, without waiting for a leader.
  package func attemptLinearizableRead() async throws(ReplicatedLogError) -> AppliedState {
    try await Promise.awaiting { unsafe read(SummaryWaiter($0)) }
  }

  /// Waits until the entry at `index` is committed, and returns a page that starts there.
  ///
  /// If `last` is set, the page ends there at the latest, and the wait lasts about `leaderTimeout`.
  package func committedPage(from index: LogIndex, through last: LogIndex?)
    async throws(ReplicatedLogError) -> CommittedPage
  {
    let deadline = last == nil ? nil : host.now + leaderTimeout
    return try await onLoop { loop, reply in
      loop.subscriptions.requestPage(
        .init(index: index, last: last ?? .max, deadline: deadline, reply: reply), context: loop)
      if deadline != nil { loop.stage.member?.sleep?.resumeTasks() }
    }
  }

  /// Returns an index before which all of this node's entries are earlier than `time`.
  package func startIndex(for time: LogTime) async throws(ReplicatedLogError) -> LogIndex {
    try await onLoop { loop, reply in loop.subscriptions.seek(time, reply, context: loop) }
  }

  /// Reads a page of committed entries that starts at `first`. It may end before `last`, or after
  /// it if further entries had to be read anyway. Call this on the event loop.
  ///
  /// `reply` runs exactly once. After a success, it runs on the reader lane. After a failure, it may
  /// run before this method returns. The read does not wait for an entry that is being repaired or
  /// has not arrived yet, but fails with `notLeader`.
  package func readEntries(
    from first: LogIndex, through last: LogIndex,
    _ reply: @escaping @Sendable (Result<CommittedPage, ReplicatedLogError>) -> Void
  ) {
    let promise = Reply<CommittedPage>(onCompletion: reply)
    loop.subscriptions.requestPage(
      .init(index: first, last: .max, deadline: host.now, reply: promise, wanted: last),
      context: loop)
  }

  /// Keeps the entries from `index` onward in the local log until the pin is released, for at most
  /// 60 seconds. Call this on the event loop.
  ///
  /// A pin does not delay the installation of a snapshot from the leader, which replaces the log,
  /// and it yields if the node needs the space.
  package func pinEntries(from index: LogIndex) -> LogPin {
    loop.pins.pin(from: index, context: loop)
  }

  // MARK: Status

  /// Returns the Raft status, or nil while the node is starting.
  package func status() async throws(ReplicatedLogError) -> Status? {
    try await inspect { [loop] in loop.peers.status(of: $0) }
  }

  /// The Raft status, or nil unless the node is running. Use this on the event loop.
  package var currentStatus: Status? { loop.stage.member.map(loop.peers.status) }

  /// The readiness, or nil if the node has stopped. Use this on the event loop.
  package var currentReadiness: Readiness? { loop.updateReadiness() }

  /// Use this on the event loop.
  package var isStopped: Bool { loop.stage.isStopped }

  /// Returns the node's readiness, or nil if the node has stopped.
  package func readiness() async -> Readiness? {
    let reply = Promise<Readiness?, Never>()
    guard host.execute({ [loop] in reply.succeed(loop.updateReadiness()) }) else { return nil }
    return await reply.result().get()
  }

  /// The leader, if it has closed its connection to this node. Use this on the event loop.
  package var disconnectedLeader: NodeID? { loop.peers.disconnectedLeader }

  /// The node's current outage, if there is one.
  package var outage: Outage? { loop.monitor.outage }

  /// Replaces a `notLeader` error that names no leader with the cause of the current outage.
  package func explain(_ error: ReplicatedLogError) -> ReplicatedLogError {
    guard error.code == .notLeader, error.leader == nil, let outage else { return error }
    return outage.error
  }

  /// Returns the log's disk usage, or nil while the node is starting.
  package func storage() async throws(ReplicatedLogError) -> StorageStatus? {
    try await inspect { $0.storage }
  }

  private func inspect<Value: Sendable>(
    _ body: @escaping @Sendable (OpenMember) -> Value
  ) async throws(ReplicatedLogError) -> Value? {
    try await onLoop { loop, reply in
      guard !loop.stage.isStopped else { return reply.fail(.stopped) }
      reply.succeed(loop.stage.member.map(body))
    }
  }

  // MARK: Administration

  package func changeCluster(_ change: ClusterChange) async throws(ReplicatedLogError)
    -> LogPosition
  {
    try await administer { $0.changeCluster(change, $1) }
  }

  /// Makes one attempt at a change, which fails unless this node still leads in `term`.
  package func changeCluster(_ change: ClusterChange, in term: Term)
    async throws(ReplicatedLogError)
  {
    let _: LogPosition = try await onLoop { [self] loop, reply in
      guard leaderTerm == term else { return reply.fail(ReplicatedLogError(.notLeader(hint: nil))) }
      loop.changeCluster(change, reply)
    }
  }

  /// Transfers leadership and waits until this node follows `target`.
  package func transferLeadership(to target: NodeID) async throws(ReplicatedLogError) {
    // The core completes a transfer when the leader steps down, whatever the reason.
    _ = try await changeCluster(.transferLeadership(to: target))
    let start = host.now
    while let (leader, timeout) = try? await inspect({
      ($0.node.status.leader, max($0.node.operationTimeout, Self.successorTimeout))
    }) {
      if leader == target { return }
      guard leader == nil, host.now < start + timeout, !Task.isCancelled else { break }
      try? await waitForRetry()
    }
    throw Task.isCancelled ? .cancelled : .transferUnconfirmed(to: target)
  }

  package func takeSnapshot() async throws(ReplicatedLogError) -> LogIndex {
    try await administer { $0.takeSnapshot($1) }
  }

  /// See `Archiver.handOver`.
  package func handOverArchive(seeing index: LogIndex) async throws(ReplicatedLogError) -> Bool {
    // A node fills only the gaps whose end it has applied.
    _ = try await appliedState(.linearizable)
    return try await administer { loop, reply in
      reply.succeed(loop.stage.member.flatMap { $0.archiver?.handOver($0, seeing: index) } ?? true)
    }
  }

  package func scrub() async throws(ReplicatedLogError) -> ScrubReport {
    try await administer { $0.scrub($1) }
  }

  package func verifyReplicas() async throws(ReplicatedLogError) -> ReplicaComparison {
    while true {
      let shared = try await waitingForLeader(isForwarded: true) { reply in
        if !host.execute({ [loop] in loop.compareReplicas(reply) }) { reply.fail(.stopped) }
      }
      guard let result = await shared.resultUnlessCancelled() else { throw .cancelled }
      // Like a deletion, the comparison's entry waits for the space that is being reclaimed.
      guard case .failure(let error) = result, error.code == .overloaded, error.isLackOfSpace else {
        return try result.get()
      }
      try await waitForRetry()
    }
  }

  /// Runs an administrative request on the event loop, without forwarding it to the leader.
  private func administer<Value: Sendable>(
    _ request: @escaping @Sendable (NodeDriver, Reply<Value>) -> Void
  ) async throws(ReplicatedLogError) -> Value {
    try await waitingForLeader(isForwarded: false) { reply in
      if !host.execute({ [loop] in request(loop, reply) }) { reply.fail(.stopped) }
    }
  }

  /// Runs `attempt`, and retries it after each `notLeader` error until `leaderTimeout` expires.
  ///
  /// Pass false for `isForwarded` if the request can succeed only on the leader. Such a request is
  /// not retried once the error names a leader, unless a leadership transfer is still in progress.
  ///
  /// Proposals do not use this method, because independent retries could reorder them. They wait in
  /// their queue instead; see `LeaderWait`.
  package func waitingForLeader<Value: Sendable>(
    isForwarded: Bool, _ attempt: (Promise<Value, ReplicatedLogError>) -> Void
  ) async throws(ReplicatedLogError) -> Value {
    let start = host.now
    while true {
      do throws(ReplicatedLogError) {
        return try await Promise.awaiting(attempt)
      } catch {
        guard error.code == .notLeader, !explain(error).isFromRemovedNode,
          isForwarded || error.leader == nil || error.isDuringTransfer,
          host.now - start < leaderTimeout
        else { throw error }
      }
      try await waitForRetry()
    }
  }

  /// Pauses between two attempts of a request.
  package func waitForRetry() async throws(ReplicatedLogError) {
    try await onLoop { loop, reply in
      loop.retries.add { loop.stage.isStopped ? reply.fail(.stopped) : reply.succeed(()) }
    }
  }

  /// Runs `attempt` in a turn after a pause, or at once if the node has stopped. Call this on the
  /// event loop.
  package func retryLater(_ attempt: @escaping () -> Void) { loop.retries.add(attempt) }

  /// Runs a request on the event loop and waits for its reply.
  private func onLoop<Value: Sendable>(
    _ request: @escaping @Sendable (NodeDriver, Reply<Value>) -> Void
  ) async throws(ReplicatedLogError) -> Value {
    try await Promise.awaiting { reply in
      if !host.execute({ [loop] in request(loop, reply) }) { reply.fail(.stopped) }
    }
  }
}

extension RequestOutcome {
  var result: Result<LogPosition, ReplicatedLogError> {
    switch self {
    case .done(let position): .success(position)
    case .rejected(let reason): .failure(ReplicatedLogError(reason))
    case .unknown: .failure(.unknownOutcome)
    }
  }
}
