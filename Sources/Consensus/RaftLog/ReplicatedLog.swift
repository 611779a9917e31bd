public import LogBuffers
public import LogFormat
package import LogIO
import LogStorage
public import Raft
public import RaftNode
public import RaftRuntime
public import RaftTransport
public import ServiceLifecycle
import Synchronization

/// One node of a Raft cluster: a replicated log and the state machine that it drives.
///
/// The node participates in the cluster while `run()` executes, directly or in a service group.
///
///     let log = try ReplicatedLog(options, machine: Counter())
///     async let running: Void = log.run()
///     let value = try await log.perform(Bytes("up"))
///     let same = try await log.read { $0.value }
///
/// Any member that has finished joining accepts appends and reads, and contacts the leader on the
/// caller's behalf. While there is no leader, requests wait for up to
/// `ReplicatedLogOptions.leaderTimeout` and then fail with `notLeader`. Membership changes and
/// leadership transfers are not forwarded: on a follower they fail with `notLeader`, and
/// `ReplicatedLogError.leader` identifies the leader.
///
/// Requests throw `ReplicatedLogError`, whose code shows whether the request may have taken effect.
/// In addition to the errors that each method lists, a request fails with `stopped` if the node has
/// stopped, and with `cancelled` if its task is cancelled.
///
/// Every request completes exactly once, and the entries of a successful append are never rolled
/// back. The data directory stays locked for as long as the node may write to it.
public final class ReplicatedLog<Machine: StateMachine>: Service, Sendable {
  private let host: any NodeHost
  /// The node's runtime. It casts waiters to the state machine's types without checking. The casts
  /// are safe because this class creates both the applier and the waiters for the same `Machine`.
  private let runtime: NodeRuntime
  private let lock: any DirectoryLock
  private let termination = Promise<Void, any Error>()
  private let hasStarted = Atomic(false)
  private let hasRun = Atomic(false)

  /// Creates a node that connects to its peers over TCP, and locks its data directory.
  ///
  /// - Parameters:
  ///   - options: The node's identity, data directory and peers. The directory is created if it
  ///     does not exist.
  ///   - machine: The state machine, either new or as the application last persisted it.
  ///   - certificates: The certificates for mutual TLS, or `nil` for unencrypted connections.
  /// - Throws: `LogError` if the directory cannot be created or locked. `NodeError` if the options
  ///   or certificates are invalid, or a thread cannot be started.
  public convenience init(
    _ options: ReplicatedLogOptions, machine: sending Machine, certificates: Certificates? = nil
  ) throws {
    let logger = options.logger
    try self.init(options, machine: machine) {
      try TCPHost(logger: logger, certificates: certificates)
    }
  }

  /// Creates a node on a custom host. `host` is called once the data directory is locked.
  package convenience init(
    _ options: ReplicatedLogOptions, machine: sending Machine, host: () throws -> any NodeHost
  ) throws {
    let directory: POSIXDirectory
    do throws(StorageError) {
      directory = try POSIXDirectory(path: options.path, create: true)
    } catch {
      throw LogError(error)
    }
    try self.init(options, machine: machine, in: directory, host: host)
  }

  package init(
    _ options: ReplicatedLogOptions, machine: sending Machine, in directory: any StorageDirectory,
    host: () throws -> any NodeHost
  ) throws {
    do {
      try options.node.raft.validate()
    } catch {
      throw NodeError(code: .invalidOptions, message: error.message)
    }
    lock = try LogOpener.lock(
      directory, options: options.node.engine, isMember: true,
      seed: UInt64.random(in: 0 ... .max))
    self.host = try host()
    let termination = termination
    var options = options
    options.node.snapshots = options.node.snapshots ?? Machine.snapshots
    runtime = NodeRuntime(options, host: self.host, directory: directory, applier: Applier(machine))
    {
      termination.complete($0.map { .failure($0) } ?? .success(()))
    }
  }

  // MARK: Lifecycle

  /// Runs the node until `stop()` is called, its service group shuts down or the task is cancelled.
  ///
  /// Call this method only once.
  ///
  /// - Throws: `LogError` if the log cannot be opened, or `NodeError` for any other fatal error.
  public func run() async throws {
    guard !hasRun.exchange(true, ordering: .relaxed) else {
      throw NodeError(
        code: .invalidOptions,
        message: "run() was already called; run a node once, directly or in a service group")
    }
    start()
    let result = await withTaskCancellationOrGracefulShutdownHandler {
      await termination.result()
    } onCancelOrGracefulShutdown: { [self] in
      stop()
    }
    await host.shutdown()
    lock.release()
    try result.get()
  }

  /// Begins a graceful shutdown and returns immediately.
  ///
  /// The node transfers leadership if it is the leader, completes pending writes and closes the
  /// log. `run()` then returns.
  public func stop() { runtime.stop() }

  /// Starts the node without waiting for it to stop. Only the first call has an effect.
  package func start() {
    guard !hasStarted.exchange(true, ordering: .relaxed) else { return }
    runtime.start()
  }

  /// Fails all pending requests after a simulated crash. The caller must ensure that no work is
  /// running on the host's event loop or lanes.
  package func abandon() { runtime.abandon() }

  package var leaderTimeout: Duration { runtime.leaderTimeout }

  /// The result with which the node stopped, or nil if it has not stopped.
  package var outcome: Result<Void, any Error>? { termination.currentResult }

  // MARK: Appending

  /// Appends entries atomically and waits until they are committed, and therefore durable on a
  /// majority of the voters.
  ///
  /// The entries receive consecutive indices. The state machine may not have applied them when this
  /// method returns; use `perform` to wait for that.
  ///
  /// - Parameters:
  ///   - payloads: The payloads of one or more entries, in order. Each is limited to
  ///     `EngineOptions.entryBytesMax`, and the encoded batch to 64 MiB.
  ///   - fence: If set, the entries are rejected unless this is the current term.
  /// - Returns: The position of the last entry.
  /// - Throws: `unknownOutcome` if the node cannot determine whether the entries were committed.
  ///   `notLeader`, `overloaded`, `fenced`, `tooLarge`, `invalidRequest` or `storage` if they were
  ///   rejected.
  @discardableResult
  public func append(
    _ payloads: [Bytes], fence: Term? = nil
  ) async throws(ReplicatedLogError) -> LogPosition {
    try await enqueue(payloads, fence: fence).committed()
  }

  /// Queues entries to be appended atomically, and returns immediately.
  ///
  /// Appends from one task reach the log in the order of the calls. However, if one append fails,
  /// later appends may still be committed. To prevent this when the failure is caused by a change
  /// of leader, pass the current term as the `fence` of each append.
  ///
  /// - Parameters:
  ///   - payloads: The payloads of the entries, in order.
  ///   - fence: If set, the entries are rejected unless this is the current term.
  /// - Returns: A handle whose `committed()` method reports the outcome, including a rejection.
  public func enqueue(_ payloads: [Bytes], fence: Term? = nil) -> PendingAppend {
    PendingAppend(promise: runtime.enqueue(payloads, fence: fence))
  }

  /// Appends a command and waits until this node's state machine has applied it.
  ///
  /// - Parameters:
  ///   - command: The payload of the entry.
  ///   - fence: If set, the command is rejected unless this is the current term.
  /// - Returns: The state machine's output.
  /// - Throws: The errors of `append`, or `unknownOutput` if the command was committed but its
  ///   output is not available on this node. Use a `ClientSession` to retry safely after
  ///   `unknownOutcome`.
  public func perform(
    _ command: Bytes, fence: Term? = nil
  ) async throws(ReplicatedLogError) -> Machine.Output {
    try await Promise.awaiting { reply in perform(command, fence: fence) { reply.complete($0) } }
  }

  /// Performs a command and calls `reply` once, on an unspecified thread.
  package func perform(
    _ command: Bytes, fence: Term? = nil,
    _ reply: consuming @escaping @Sendable (Result<Machine.Output, ReplicatedLogError>) -> Void
  ) {
    unsafe runtime.perform(command, fence: fence, for: ProposalWaiter(reply))
  }

  /// Appends entries atomically and calls `reply` once, on an unspecified thread.
  package func submit(
    _ payloads: consuming [Bytes], fence: Term? = nil,
    _ reply: consuming @escaping @Sendable (RequestOutcome) -> Void
  ) {
    runtime.submit(payloads, fence: fence, reply)
  }

  // MARK: Reading

  /// Performs a linearizable read (ReadIndex, Raft dissertation 6.4).
  ///
  /// The state passed to `body` reflects every write that was committed before this call,
  /// regardless of the node to which the write was submitted.
  ///
  /// - Parameter body: Extracts a value from the state machine. It runs on the state machine's
  ///   thread, and no entries are applied until it returns.
  /// - Returns: The result of `body`.
  /// - Throws: `notLeader` if no leader confirmed the read in time, or `overloaded` if too many
  ///   reads are pending.
  public func read<Value: Sendable>(
    _ body: @escaping @Sendable (Machine) -> Value
  ) async throws(ReplicatedLogError) -> Value {
    try await runtime.waitingForLeader(isForwarded: true) { reply in
      read { reply.complete($0.map(body)) }
    }
  }

  /// Makes one attempt at a linearizable read, without waiting for a leader.
  package func read(_ body: @escaping @Sendable (Result<Machine, ReplicatedLogError>) -> Void) {
    unsafe runtime.read(ReadWaiter(body))
  }

  /// Waits until this node has applied every write that was committed before this call.
  ///
  /// Later calls of `readLocally` observe those writes.
  ///
  /// - Throws: The errors of `read`.
  public func readBarrier() async throws(ReplicatedLogError) { try await read { _ in } }

  /// Reads this node's state without contacting the leader. The state may be stale.
  ///
  /// During startup, the state machine may not have restored its snapshot or replayed the log yet.
  ///
  /// - Parameter body: Extracts a value from the state machine. It runs on the state machine's
  ///   thread, and no entries are applied until it returns.
  /// - Returns: The result of `body`.
  public func readLocally<Value: Sendable>(
    _ body: @escaping @Sendable (Machine) -> Value
  ) async throws(ReplicatedLogError) -> Value {
    try await Promise.awaiting { reply in readLocally { reply.complete($0.map(body)) } }
  }

  /// Calls `body` once with this node's state, which may be stale.
  package func readLocally(
    _ body: @escaping @Sendable (Result<Machine, ReplicatedLogError>) -> Void
  ) {
    unsafe runtime.readLocally(ReadWaiter(body))
  }

  /// Returns the committed entries starting at `index`, including those committed in the future.
  ///
  ///     for try await entry in log.committed(from: lastProcessed + 1) {
  ///       process(entry.payload)
  ///     }
  ///
  /// - Parameter index: The lowest index to deliver. If that entry has been compacted, iteration
  ///   fails with `compacted`.
  public func committed(from index: LogIndex = 1) -> CommittedEntries {
    CommittedEntries(from: index, runtime: runtime)
  }

  // MARK: Status

  /// Returns the node's Raft status, or `nil` while it is bootstrapping, joining or recovering.
  public func status() async throws(ReplicatedLogError) -> Status? { try await runtime.status() }

  /// Calls `body` with the Raft status, or with nil if the node is starting or has stopped.
  package func withStatus(_ body: @escaping @Sendable (Status?) -> Void) {
    runtime.withStatus(body)
  }

  /// Returns the log's disk usage, or `nil` while the node is bootstrapping, joining or recovering.
  public func storage() async throws(ReplicatedLogError) -> StorageStatus? {
    try await runtime.storage()
  }

  // MARK: Membership

  /// Adds a node that becomes a voter once it has caught up. Call this on the leader.
  ///
  /// The new node must be running with `ReplicatedLogOptions.join` set to members of this cluster.
  /// If the node is already a member and `old` is `nil`, only its address is updated.
  ///
  /// - Parameters:
  ///   - node: The ID and address of the node.
  ///   - old: A member to remove at the moment when the new node becomes a voter.
  /// - Returns: The position of the committed configuration entry. The node may still be catching
  ///   up.
  /// - Throws: The errors of `change`. Also `invalidRequest` if the node does not identify itself
  ///   at its address within five seconds.
  @discardableResult
  public func add(
    _ node: PeerAddress, replacing old: NodeID? = nil
  ) async throws(ReplicatedLogError) -> LogPosition {
    try await runtime.changeCluster(.add(node, as: .joining, replacing: old))
  }

  /// Adds a node that receives the log but does not vote until promoted. Call this on the leader.
  ///
  /// - Parameter node: The ID and address of the node, which must be running with
  ///   `ReplicatedLogOptions.join` set to members of this cluster.
  /// - Returns: The position of the committed configuration entry.
  /// - Throws: The errors of `add`.
  @discardableResult
  public func addLearner(_ node: PeerAddress) async throws(ReplicatedLogError) -> LogPosition {
    try await runtime.changeCluster(.add(node, as: .learner, replacing: nil))
  }

  /// Makes a learner a voter once it has caught up. Call this on the leader.
  ///
  /// - Parameter learner: The ID of the learner.
  /// - Returns: The position of the committed configuration entry that requests the promotion. The
  ///   learner may not be a voter yet.
  /// - Throws: The errors of `change`.
  @discardableResult
  public func promote(_ learner: NodeID) async throws(ReplicatedLogError) -> LogPosition {
    try await runtime.changeCluster(.promote(learner))
  }

  /// Removes a member. Call this on the leader, which may remove itself.
  ///
  /// Stop the removed node afterwards.
  ///
  /// - Parameter member: The ID of the voter or learner to remove.
  /// - Returns: The position of the committed configuration entry.
  /// - Throws: The errors of `change`.
  @discardableResult
  public func remove(_ member: NodeID) async throws(ReplicatedLogError) -> LogPosition {
    try await runtime.changeCluster(.remove(member))
  }

  /// Changes several members at once. Call this on the leader.
  ///
  /// Unlike `add`, this method does not contact new members to verify their identity.
  ///
  /// - Parameter change: The change to propose.
  /// - Returns: The position of the committed configuration entry.
  /// - Throws: `notLeader` on a follower. `invalidRequest` if the change is invalid or another
  ///   change is pending. `unknownOutcome` if the node cannot determine whether it was committed.
  @discardableResult
  public func change(_ change: MembershipChange) async throws(ReplicatedLogError) -> LogPosition {
    try await runtime.changeCluster(.reconfigure(change))
  }

  /// Transfers leadership to another voter and waits until that voter is the leader.
  ///
  /// Call this on the leader. See the Raft dissertation, section 3.10.
  ///
  /// - Parameter target: The ID of the voter that should become the leader.
  /// - Throws: `notLeader` on a follower. `invalidRequest` if the target is not another voter.
  ///   `unknownOutcome` if the target did not take over in time or another node was elected. The
  ///   target may still take over, and this node may have stepped down.
  public func transferLeadership(to target: NodeID) async throws(ReplicatedLogError) {
    try await runtime.transferLeadership(to: target)
  }

  // MARK: Maintenance

  /// Takes a snapshot of this node's state machine, which allows the log to be compacted.
  ///
  /// - Returns: The index of the last entry in the snapshot.
  /// - Throws: `storage` if the state could not be captured or the snapshot could not be stored.
  @discardableResult
  public func takeSnapshot() async throws(ReplicatedLogError) -> LogIndex {
    try await runtime.takeSnapshot()
  }

  /// Verifies this node's entire log on disk and repairs corrupt data from its peers.
  ///
  /// Returns when all checks and repair attempts have finished. The node also scrubs periodically;
  /// see `NodeOptions.scrubCycle`.
  ///
  /// - Returns: A report of the scrub. Corruption that could not be repaired does not cause an
  ///   error, so check `ScrubReport.corruptFiles`.
  @discardableResult
  public func scrub() async throws(ReplicatedLogError) -> ScrubReport { try await runtime.scrub() }
}
