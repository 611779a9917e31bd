/// One replica of a state machine to which a Raft cluster applies the same commands on every node.
///
///     let counter = ReplicatedStateMachine(Counter(), codec: .json, configuration: configuration)
///     try await counter.withRunning {
///       let value = try await counter.perform(5)
///       let same = try await counter.read { $0.value }
///     }
///
/// `Machine` is a `StateMachine` or a `PersistentStateMachine`. See `ClusterNode` for the
/// lifecycle, membership changes and the errors that all requests share.
public final class ReplicatedStateMachine<Machine: StateMachineProtocol>: ClusterNode,
  @unchecked Sendable
{
  private let codec: CommandCodec<Machine.Command, Machine.Output>

  /// Creates a node for state in memory. It has no effect until it is run.
  ///
  /// - Parameters:
  ///   - machine: The initial state. A new cluster replicates that of its first leader, and any other
  ///     node restores the cluster's state into this value.
  ///   - codec: Serializes commands and outputs, for example `.json`.
  ///   - configuration: The node's identity, data directory and peers.
  public init(
    _ machine: sending Machine, codec: CommandCodec<Machine.Command, Machine.Output>,
    configuration: NodeConfiguration
  ) where Machine: StateMachine {
    self.codec = codec
    let state = InMemoryReplica(machine, codec: codec, observer: configuration.outputObserver)
    super.init(configuration, state: state)
  }

  /// Creates a node for state in a database. It has no effect until it is run.
  ///
  /// - Parameters:
  ///   - machine: The state machine, whose database is empty or was last used by this node. The
  ///     sole founder of a cluster may start on existing data.
  ///   - codec: Serializes commands and outputs, for example `.json`.
  ///   - configuration: The node's identity, data directory and peers.
  public init(
    _ machine: Machine, codec: CommandCodec<Machine.Command, Machine.Output>,
    configuration: NodeConfiguration
  ) where Machine: PersistentStateMachine {
    self.codec = codec
    let executor = BlockingExecutor()
    let state = PersistentReplica(
      machine, codec: codec, executor: executor, observer: configuration.outputObserver,
      adoptedCluster: configuration.adoptedCluster)
    super.init(configuration, state: state, executor: executor)
  }

  // MARK: Commands

  /// Appends a command and waits until this node's state machine has applied it.
  ///
  /// With an idempotency key, the command is applied at most once, however often and on whichever
  /// node it is submitted, and each call returns the original output. The node then retries by
  /// itself after a change of leader, for about `NodeConfiguration.requestTimeout`.
  ///
  /// The cluster remembers the 100,000 most recent keys, regardless of their age. It caches the
  /// most recent 16 MiB of their outputs, except for outputs larger than 1 MiB.
  ///
  /// - Parameters:
  ///   - command: The command to apply.
  ///   - idempotencyKey: A unique name for the request, of 1 to 255 bytes of UTF-8. Commands with
  ///     the same key are treated as the same command, even if they differ.
  ///   - fence: If set, the command is rejected unless this is the current term.
  /// - Returns: The state machine's output.
  /// - Throws: `unknownOutcome` if the node cannot determine whether the command was committed.
  ///   `unknownOutput` if it was committed, but its output is not available. `notLeader`,
  ///   `overloaded`, `fenced`, `tooLarge`, `codec`, `invalidRequest`, `inactiveVersion` or
  ///   `storage` if it was rejected.
  @discardableResult
  public func perform(
    _ command: Machine.Command, idempotencyKey: String? = nil, fence: Term? = nil
  ) async throws(ReplicatedLogError) -> Machine.Output {
    try await performReturningIndex(command, idempotencyKey: idempotencyKey, fence: fence).output
  }

  /// Performs a command like `perform`, and also returns its index.
  ///
  /// A read on any node reflects the command if it passes the index to
  /// `ReadConsistency.applied(through:)`.
  ///
  /// - Returns: The output and the `CommandContext.index` of the command. For a repeated
  ///   idempotency key, both are those of the original command.
  /// - Throws: The errors of `perform`.
  public func performReturningIndex(
    _ command: Machine.Command, idempotencyKey: String? = nil, fence: Term? = nil
  ) async throws(ReplicatedLogError) -> (output: Machine.Output, index: LogIndex) {
    try await request("perform") { (runtime) throws(ReplicatedLogError) in
      var envelope = try envelope(for: command, key: idempotencyKey)
      let options = ProposalOptions(
        fence: fence, spaceUse: Machine.freesSpace(command) ? .deletion : .growth)
      if case let version = Machine.requiredVersion(for: command), version > runtime.activeVersion {
        try await runtime.waitUntilActive(version: version)
      }
      let deadline = idempotencyKey == nil ? nil : runtime.host.now + runtime.leaderTimeout
      let appliedIndex = runtime.appliedIndex
      // The rejection of a retry says nothing about an earlier attempt, so report that attempt.
      var uncertain: ReplicatedLogError?
      while true {
        do throws(ReplicatedLogError) {
          if uncertain != nil { try await runtime.waitForRetry() }
          let reply = Promise<Machine.Output, ReplicatedLogError>()
          let waiter = ProposalWaiter<Machine.Output> { reply.complete($0) }
          unsafe runtime.perform(envelope.encoded, options: options, for: waiter)
          return (try await reply.value(), waiter.commandIndex)
        } catch {
          guard error.code != .cancelled, !error.isOutputEvicted else { throw error }
          // A repetition needs no entry, and must not be told that its command had no effect.
          if error.isLackOfSpace, idempotencyKey != nil {
            do throws(ReplicatedLogError) {
              if let result = try await runtime.result(of: envelope.key, codec) { return result }
            } catch { throw error.isOutputEvicted ? error : uncertain ?? error }
          }
          guard error.mayHaveTakenEffect else { throw uncertain ?? error }
          guard let deadline, runtime.host.now < deadline else { throw error }
          (uncertain, envelope.retriesAfter) = (error, appliedIndex)
        }
      }
    }
  }

  private func envelope(for command: Machine.Command, key: String?) throws(ReplicatedLogError)
    -> CommandEnvelope
  {
    if let count = key?.utf8.count, !(1...CommandEnvelope.keyBytesMax).contains(count) {
      throw ReplicatedLogError(
        .invalidRequest,
        "the idempotency key has \(count) bytes; use 1 to \(CommandEnvelope.keyBytesMax) bytes")
    }
    let encoded = try codec.command.payload(for: command)
    return CommandEnvelope(key: key.map { Bytes($0) } ?? Bytes(), command: encoded)
  }

  /// Returns a command that the state machine retains; see `StateMachine.firstRetainedIndex`.
  ///
  /// - Parameters:
  ///   - index: The index with which the command was applied.
  ///   - consistency: Use `local` if the index was read from this node.
  /// - Throws: `trimmed` if the command is not retained, `invalidRequest` if there is no command
  ///   at this index, or the errors of `read`.
  public func command(
    at index: LogIndex, consistency: ReadConsistency = .linearizable
  ) async throws(ReplicatedLogError) -> Machine.Command {
    try await request("command") { (runtime) throws(ReplicatedLogError) in
      let state = try await runtime.appliedState(consistency)
      let first = min(state.firstRetained ?? .max, state.index + 1)
      guard index >= first else { throw .trimmed(index, firstIndex: first) }
      guard index <= state.index,
        let entry = try await runtime.committedPage(from: index, through: index).entries.first
      else {
        throw ReplicatedLogError(
          .invalidRequest, "entry \(index) is not an applied command (applied index \(state.index))"
        )
      }
      return try codec.command.value(
        of: CommandEnvelope(decoding: entry.payload).command, at: index)
    }
  }

  // MARK: Reads

  /// Reads the state in memory.
  ///
  /// - Parameters:
  ///   - consistency: How recent the state must be.
  ///   - body: Extracts a value from the state. No commands are applied until it returns, so use
  ///     `readCopy` if it takes long.
  /// - Returns: The result of `body`.
  /// - Throws: The error of `body`. `ReplicatedLogError` with `notLeader` if no leader confirmed
  ///   the read in time, or with `overloaded` if too many reads are pending.
  public func read<Value: Sendable>(
    consistency: ReadConsistency = .linearizable,
    _ body: @escaping @Sendable (Machine) throws -> Value
  ) async throws -> Value where Machine: StateMachine {
    try await withMachine(consistency) { machine in Result { try body(machine) } }.get()
  }

  /// Reads a copy of the state in the calling task, while the node continues to apply commands.
  ///
  /// The state machine must have value semantics. The first command that modifies a copy-on-write
  /// collection during the read copies that collection, so use `read` for short reads.
  ///
  /// - Throws: The errors of `read`.
  public func readCopy<Value>(
    consistency: ReadConsistency = .linearizable, _ body: (Machine) async throws -> Value
  ) async throws -> Value where Machine: StateMachine & Sendable {
    try await body(withMachine(consistency) { $0 })
  }

  /// Reads the database in the calling task, while the node continues to apply commands.
  ///
  /// - Parameters:
  ///   - consistency: How recent the state must be.
  ///   - body: Queries the database. Use one read transaction if several queries must agree.
  /// - Returns: The result of `body`.
  /// - Throws: The error of `body`. `ReplicatedLogError` with `notLeader` if no leader confirmed
  ///   the read in time, or with `overloaded` if too many reads are pending.
  public func read<Value>(
    consistency: ReadConsistency = .linearizable, _ body: (Machine) async throws -> Value
  ) async throws -> Value where Machine: PersistentStateMachine {
    try await body(withMachine(consistency) { $0 })
  }

  /// Calls `body` on the state machine's lane once the state is recent enough.
  private func withMachine<Value: Sendable>(
    _ consistency: ReadConsistency, span: String? = "read",
    _ body: @escaping @Sendable (Machine) -> Value
  ) async throws(ReplicatedLogError) -> Value {
    try await request(span) { (runtime) throws(ReplicatedLogError) in
      try await unsafe runtime.read(consistency) { reply in
        ReadWaiter<Machine> { reply.complete($0.map(body)) }
      }
    }
  }

  // MARK: Observation

  /// Observes the state in memory, on any node.
  ///
  ///     for try await total in counter.observe({ $0.value }) { print(total) }
  ///
  /// - Parameter body: Extracts a value from the state. As with `read`, no commands are applied
  ///   until it returns.
  /// - Returns: The current local value, followed by the newest value after each applied batch.
  public func observe<Value: Sendable>(_ body: @escaping @Sendable (Machine) throws -> Value)
    -> StateUpdates<Value> where Machine: StateMachine
  {
    StateUpdates(node: self) { [self] () async throws(ReplicatedLogError) in
      try await withMachine(.local, span: nil) { machine in Result { try body(machine) } }
    }
  }

  /// Observes the database, on any node.
  ///
  /// - Parameter body: Queries the database, while the node continues to apply commands.
  /// - Returns: The current local value, followed by the newest value after each applied batch.
  public func observe<Value: Sendable>(_ body: @escaping @Sendable (Machine) async throws -> Value)
    -> StateUpdates<Value> where Machine: PersistentStateMachine
  {
    StateUpdates(node: self) { [self] () async throws(ReplicatedLogError) in
      let machine = try await withMachine(.local, span: nil) { $0 }
      do { return .success(try await body(machine)) } catch { return .failure(error) }
    }
  }

  // MARK: Callbacks

  // These methods require `prepare`. Each calls its closure once, on an unspecified thread.

  /// Performs an encoded command, without waiting for its version to become active.
  package func perform(
    payload: Bytes, options: ProposalOptions = ProposalOptions(),
    _ reply: consuming @escaping @Sendable (Result<Machine.Output, ReplicatedLogError>) -> Void
  ) {
    let runtime = preparedRuntime
    if runtime.activeVersion < Machine.supportedVersion,
      let error = rejection(of: payload, active: runtime.activeVersion)
    {
      return reply(.failure(error))
    }
    unsafe runtime.perform(payload, options: options, for: ProposalWaiter(reply))
  }

  /// This method is never inlined, so that only an upgrade pays for its type metadata.
  @inline(never)
  private func rejection(of payload: Bytes, active: Int) -> ReplicatedLogError? {
    guard let command = try? codec.command.decode(payload),
      case let version = Machine.requiredVersion(for: command), version > active
    else { return nil }
    return ReplicatedLogError(
      .inactiveVersion,
      "the command needs version \(version), but the active version is \(active); upgrade all members"
    )
  }

  /// Makes one attempt at a linearizable read, without waiting for a leader.
  package func attemptRead(
    _ body: @escaping @Sendable (Result<Machine, ReplicatedLogError>) -> Void
  ) {
    unsafe preparedRuntime.read(ReadWaiter(body))
  }

  /// Reads this node's current state, even if it has not replayed its log yet.
  package func readImmediately(
    _ body: @escaping @Sendable (Result<Machine, ReplicatedLogError>) -> Void
  ) {
    unsafe preparedRuntime.readLocally(ReadWaiter(body))
  }
}
