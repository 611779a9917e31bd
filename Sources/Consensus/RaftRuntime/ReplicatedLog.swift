// ReplicatedLog: a log that several nodes hold together, and the state that it builds: what a program holds on to.
//
// What must always hold: the directory is locked for as long as anything may write to it; every request has one
// answer, and the answer "done" is never taken back.

public import LogBuffers
public import LogFormat
package import LogIO
import LogStorage
public import Raft
public import RaftNode
public import ServiceLifecycle
import Synchronization

/// One node of a group. It is a `Service`: run it, and it takes part until it is told to stop.
///
///     let log = try ReplicatedLog(settings, machine: Counter())   // over TCP, with RaftTransport
///     async let running: Void = log.run()
///     let value = try await log.perform(Bytes("up"))
///     let same = try await log.read { $0.value }
///
/// Any node accepts appends and reads, and forwards them to the leader. While there is no leader,
/// requests wait for up to `ReplicatedLogOptions.leaderTimeout` and then fail with `notLeader`.
public final class ReplicatedLog<Machine: StateMachine>: Service, Sendable {
  private let host: any NodeHost
  private let node: NodeLoop
  private let machine: Applier<Machine>
  private let lock: any DirectoryLock
  private let end = Promise<Void, any Error>()
  private let door: StateMachineDispatcher
  private let hasBegun = Atomic(false)
  private let hasRun = Atomic(false)

  /// Locks the directory; it is made where there is none.
  ///
  /// - Parameters:
  ///   - settings: who the node is, and where.
  ///   - machine: the state that the log builds, as it was when the program last ended, or new.
  ///   - host: makes the place where the node lives, once the directory is locked.
  /// - Throws: `LogError`, `locked` among them, and what `host` throws.
  package convenience init(
    _ settings: ReplicatedLogOptions, machine: sending Machine, host: () throws -> any NodeHost
  ) throws {
    let directory: POSIXDirectory
    do throws(StorageError) {
      directory = try POSIXDirectory(path: settings.path, create: true)
    } catch {
      throw LogError(error)
    }
    try self.init(settings, machine: machine, in: directory, host: host)
  }

  package init(
    _ settings: ReplicatedLogOptions, machine: sending Machine, in directory: any StorageDirectory,
    host: () throws -> any NodeHost
  ) throws {
    do {
      try settings.node.raft.validate()
    } catch {
      throw NodeError(code: .invalidOptions, message: error.message)
    }
    lock = try LogOpener.lock(
      directory, options: settings.node.engine, isMember: true,
      seed: UInt64.random(in: 0 ... .max))
    self.host = try host()
    self.machine = Applier(machine)
    let end = end
    var settings = settings
    settings.node.snapshots = settings.node.snapshots ?? Machine.snapshots
    node = NodeLoop(settings, host: self.host, directory: directory, applier: self.machine) {
      end.complete($0.map { .failure($0) } ?? .success(()))
    }
    door = StateMachineDispatcher(node, host: self.host, applier: self.machine)
    leaderTimeout = settings.leaderTimeout
  }

  /// Takes part until it is stopped: by `stop`, by its service group, or because its task is cancelled. Once.
  ///
  /// - Throws: `LogError` for a directory that does not open, `NodeError` for anything else that ends the node.
  public func run() async throws {
    guard !hasRun.exchange(true, ordering: .relaxed) else {
      throw NodeError(
        code: .invalidOptions, message: "a node runs once: by itself, or in a service group")
    }
    begin()
    let result = await withTaskCancellationOrGracefulShutdownHandler {
      await end.result()
    } onCancelOrGracefulShutdown: { [self] in
      stop()
    }
    await host.shutdown()
    lock.release()
    try result.get()
  }

  /// What `run` begins with, where nobody has begun yet; for hosts on which nobody waits.
  package func begin() {
    guard !hasBegun.exchange(true, ordering: .relaxed) else { return }
    host.execute { [node] in node.start() }
  }

  /// Answers whoever waits, where the host has come to an end before the node. Nothing else runs on it then.
  package func abandon() {
    node.finish(nil)
    machine.end()
  }

  package let leaderTimeout: Duration

  /// How it has ended; nil while it goes on.
  package var outcome: Result<Void, any Error>? { end.answer }

  /// Asks the node to stop: a leader hands over, what is being written is finished, and the log is closed. `run`
  /// returns then.
  public func stop() { host.execute { [node] in node.stop() } }

  // MARK: Appending

  /// Appends entries, all of them or none.
  ///
  /// - Parameters:
  ///   - payloads: an entry each, in their order.
  ///   - fence: they are refused unless this is the term.
  /// - Returns: where the last of them is, once a majority has it on its disks.
  /// - Throws: `unknownOutcome` where nobody can say whether they are in the log.
  @discardableResult
  public func append(
    _ payloads: [Bytes], fence: Term? = nil
  ) async throws(ReplicatedLogError) -> LogPosition {
    try await enqueue(payloads, fence: fence).committed()
  }

  /// Puts entries in line, and returns at once: of what one task enqueues, all that comes into the log does so in this
  /// order. What is refused does not keep what follows from coming in; a fence does, once the term has changed.
  ///
  /// - Parameters:
  ///   - payloads: an entry each, in their order: all of them come into the log, or none.
  ///   - fence: they are refused unless this is the term.
  public func enqueue(_ payloads: [Bytes], fence: Term? = nil) -> PendingAppend {
    let reply = Reply<LogPosition>()
    submit(payloads, fence: fence) { reply.complete($0.result) }
    return PendingAppend(reply: reply)
  }

  /// Appends an entry, and has the state machine apply it.
  ///
  /// - Returns: what the machine of this node made of it.
  /// - Throws: `unknownOutcome` where nobody can say whether it is in the log, `unknownOutput` where it is.
  public func perform(
    _ command: Bytes, fence: Term? = nil
  ) async throws(ReplicatedLogError) -> Machine.Output {
    try await Promise.to { reply in perform(command, fence: fence) { reply.complete($0) } }
  }

  /// The same without a task. `reply` is called once, on whichever thread.
  package func perform(
    _ command: Bytes, fence: Term? = nil,
    _ reply: consuming @escaping @Sendable (Result<Machine.Output, ReplicatedLogError>) -> Void
  ) {
    door.perform(command, fence: fence, for: ProposalWaiter(reply))
  }

  /// Appends entries without a task, all of them or none. `reply` is called once, on whichever thread.
  package func submit(
    _ payloads: consuming [Bytes], fence: Term? = nil,
    _ reply: consuming @escaping @Sendable (RequestOutcome) -> Void
  ) {
    node.proposals.submit(
      ProposalQueue.Item(payloads: payloads, fence: fence, reply: reply), context: node)
  }

  // MARK: Reading

  /// Reads the state. It has everything in it that was done when this was called, by whomever, on whichever node
  /// (ReadIndex, dissertation 6.4).
  public func read<Value: Sendable>(
    _ body: @escaping @Sendable (Machine) -> Value
  ) async throws(ReplicatedLogError) -> Value {
    try await waitingForLeader(isForwarded: true) { reply in read { reply.complete($0.map(body)) } }
  }

  /// Makes one attempt at a linearizable read, without waiting for a leader.
  package func read(
    _ body: @escaping @Sendable (Result<Machine, ReplicatedLogError>) -> Void
  ) {
    door.read(ReadWaiter(body))
  }

  /// Returns once this node has everything applied that was done when this was called, by whomever: what `readLocally`
  /// finds from then on has it.
  public func readBarrier() async throws(ReplicatedLogError) { try await read { _ in } }

  /// Reads the state as this node has it: it may lag behind, and nobody else is asked.
  public func readLocally<Value: Sendable>(
    _ body: @escaping @Sendable (Machine) -> Value
  ) async throws(ReplicatedLogError) -> Value {
    try await Promise.to { reply in readLocally { reply.complete($0.map(body)) } }
  }

  /// The same without a task.
  package func readLocally(
    _ body: @escaping @Sendable (Result<Machine, ReplicatedLogError>) -> Void
  ) {
    door.readLocally(ReadWaiter(body))
  }

  /// Committed entries from `index` on, and those that follow, for as long as somebody asks for the next.
  public func committed(from index: LogIndex = 1) -> CommittedEntries {
    CommittedEntries(from: index) { [self] (index) async throws(ReplicatedLogError) in
      try await ask { $0.subscriptions.requestPage(from: index, $1, context: $0) }
    }
  }

  // MARK: The group

  /// How the node stands; nil while it belongs to no group.
  public func status() async throws(ReplicatedLogError) -> Status? {
    try await ask { node, reply in
      switch node.stage {
      case .member(let member): reply.succeed(member.node.status)
      case .stopped: reply.fail(.stopped)
      case .idle, .starting: reply.succeed(nil)
      }
    }
  }

  /// The same without a task; nil also where the node has ended.
  package func look(_ body: @escaping @Sendable (Status?) -> Void) {
    let isAsked = host.execute { [node] in
      if case .member(let member) = node.stage { body(member.node.status) } else { body(nil) }
    }
    if !isAsked { body(nil) }
  }

  /// What the log takes on this node's disk; nil while it belongs to no group.
  public func storage() async throws(ReplicatedLogError) -> StorageStatus? {
    try await ask { node, reply in
      switch node.stage {
      case .member(let member): reply.succeed(member.node.storage)
      case .stopped: reply.fail(.stopped)
      case .idle, .starting: reply.succeed(nil)
      }
    }
  }

  /// Adds a node to the group; on the leader: `ReplicatedLogError.leader` says who that is. It has to run there already, and to
  /// ask for this group (`ReplicatedLogOptions.join`). It receives the log, and becomes a voter by itself once it has it. One that is a
  /// member already stays what it is, and all others learn its address.
  ///
  /// - Parameters:
  ///   - node: its id and its address.
  ///   - old: who leaves the group in the moment in which the new one votes.
  /// - Returns: the entry that says so, when it is committed.
  @discardableResult
  public func add(
    _ node: PeerAddress, replacing old: NodeID? = nil
  ) async throws(ReplicatedLogError) -> LogPosition {
    try await administer { $0.changeCluster(.add(node, as: .joining, replacing: old), $1) }
  }

  /// Adds a node that receives the log, and decides nothing until it is promoted.
  @discardableResult
  public func addLearner(_ node: PeerAddress) async throws(ReplicatedLogError) -> LogPosition {
    try await administer { $0.changeCluster(.add(node, as: .learner, replacing: nil), $1) }
  }

  /// Has a learner vote, once it has the log; on the leader.
  @discardableResult
  public func promote(_ learner: NodeID) async throws(ReplicatedLogError) -> LogPosition {
    try await administer { $0.changeCluster(.promote(learner), $1) }
  }

  /// Takes a member out of the group; on the leader, which may be the one. Stop its node afterwards.
  @discardableResult
  public func remove(_ member: NodeID) async throws(ReplicatedLogError) -> LogPosition {
    try await administer { $0.changeCluster(.remove(member), $1) }
  }

  /// Changes several members at once; on the leader.
  @discardableResult
  public func change(_ change: MembershipChange) async throws(ReplicatedLogError) -> LogPosition {
    try await administer { $0.changeCluster(.reconfigure(change), $1) }
  }

  /// Has another voter lead; on the leader: `ReplicatedLogError.leader` says who that is. Returns when this node leads no
  /// longer.
  ///
  /// - Throws: `unknownOutcome` where the other one did not take over in time, and may do so yet.
  public func transferLeadership(to target: NodeID) async throws(ReplicatedLogError) {
    let _: LogPosition = try await administer {
      $0.changeCluster(.transferLeadership(to: target), $1)
    }
  }

  /// Takes a snapshot of this node's state: the log may then forget what is in it.
  ///
  /// - Returns: the last entry that is in it.
  @discardableResult
  public func takeSnapshot() async throws(ReplicatedLogError) -> LogIndex {
    try await administer { $0.takeSnapshot($1) }
  }

  /// Reads every byte of this node's log from its disk, and gets back from the other members what is damaged. That is done
  /// now and then without being asked for, too (`NodeOptions.scrubCycle`). Returns when nothing is in doubt any more.
  @discardableResult
  public func scrub() async throws(ReplicatedLogError) -> ScrubReport {
    try await administer { $0.scrub($1) }
  }

  /// Runs an administrative request on the event loop. These requests are not forwarded.
  private func administer<Value: Sendable>(
    _ request: @escaping @Sendable (NodeLoop, Reply<Value>) -> Void
  ) async throws(ReplicatedLogError) -> Value {
    try await waitingForLeader(isForwarded: false) { reply in
      if !host.execute({ [node] in request(node, reply) }) { reply.fail(.stopped) }
    }
  }

  /// Repeats a request that fails with `notLeader` until the leader timeout expires.
  ///
  /// A request that is not forwarded fails as soon as another node is known to be the leader.
  /// Proposals must keep their order, so they wait in their queue instead; see `LeaderWait`.
  private func waitingForLeader<Value: Sendable>(
    isForwarded: Bool, _ attempt: (Reply<Value>) -> Void
  ) async throws(ReplicatedLogError) -> Value {
    let start = host.now
    while true {
      do throws(ReplicatedLogError) {
        return try await Promise.to(attempt)
      } catch {
        guard error.code == .notLeader,
          isForwarded || error.leader == nil || error.isDuringTransfer,
          host.now - start < leaderTimeout
        else { throw error }
      }
      try await ask { $0.proposals.waitForRetry($1, context: $0) }
    }
  }

  /// Asks something on the node's loop, and waits for the answer.
  private func ask<Value: Sendable>(
    _ question: @escaping @Sendable (NodeLoop, Reply<Value>) -> Void
  ) async throws(ReplicatedLogError) -> Value {
    try await Promise.to { reply in
      if !host.execute({ [node] in question(node, reply) }) { reply.fail(.stopped) }
    }
  }
}

extension RequestOutcome {
  var result: Result<LogPosition, ReplicatedLogError> {
    switch self {
    case .done(let position): .success(position)
    case .rejected(let refusal): .failure(ReplicatedLogError(refusal))
    case .unknown: .failure(.unknownOutcome)
    }
  }
}
