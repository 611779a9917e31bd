public import LogFormat
import Raft
public import RaftLog

extension TestCluster {
  /// The simulated time after which a synchronous request fails.
  private static var requestTimeout: Duration { .seconds(60) }
  /// The real time that `run` allows for work on other threads before it reports a timeout.
  private static var externalTimeout: Duration { .seconds(5) }

  // MARK: Time

  /// The simulated time since the cluster was created.
  public var now: Duration { .nanoseconds(Int64(world.now)) }

  /// Advances the simulated clock, and runs all events that become due.
  public func advance(by duration: Duration) {
    let deadline = clock(after: duration)
    while world.step(until: deadline) {}
  }

  /// Suspends a task of `run` or `start` for a simulated duration. Use it instead of `Task.sleep`.
  ///
  /// - Throws: `CancellationError` if the task is cancelled.
  public func sleep(for duration: Duration) async throws {
    await tasks.sleep(for: duration)
    try Task.checkCancellation()
  }

  private func clock(after duration: Duration) -> UInt64 {
    world.now + duration.simulatedNanoseconds
  }

  // MARK: Asynchronous code

  /// Runs asynchronous code, and advances the simulation until the code has finished.
  ///
  ///     let index = try await cluster.run { try await cluster[1].append("hello".utf8) }
  ///
  /// The seed determines the order in which the code and its child tasks run. The code may also
  /// wait for something outside the cluster, such as an asynchronous database query. Simulated time
  /// then continues to pass, and the execution is not reproducible.
  ///
  /// - Parameters:
  ///   - timeout: The limit in simulated time.
  ///   - body: The code to run. It may inject faults.
  /// - Returns: The result of `body`.
  /// - Throws: The error of `body`, or `SimulationError` after the timeout.
  @discardableResult
  public func run<Value: Sendable>(
    timeout: Duration = .seconds(300), _ body: @escaping @Sendable () async throws -> Value
  ) async throws -> Value {
    let (task, promise) = startPolled(body)
    defer { task.cancel() }
    repeat {
      let deadline = clock(after: timeout)
      var steps = 0
      while promise.currentResult == nil, world.step(until: deadline) {
        steps += 1
        guard steps.isMultiple(of: 256) else { continue }
        await Task.yield()
        try Task.checkCancellation()
      }
      if let result = promise.currentResult { return try result.get() }
    } while try await nodeFailure == nil ? isWokenExternally() : false
    throw timeoutError(after: timeout)
  }

  /// Stops the simulated clock, and returns whether another thread then resumes a task.
  private func isWokenExternally() async throws -> Bool {
    let (wakeups, deadline) = (tasks.wakeups, ContinuousClock.now + Self.externalTimeout)
    while tasks.wakeups == wakeups, .now < deadline {
      try await Task.sleep(for: .milliseconds(1))
    }
    return tasks.wakeups != wakeups
  }

  /// Starts a background task, such as a consumer or a leader service, inside the simulation.
  ///
  /// The task runs whenever simulated time passes. Await its value inside `run`.
  @discardableResult
  public func start<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value)
    -> Task<Value, any Error>
  {
    tasks.start(body)
  }

  private func startPolled<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value)
    -> (Task<Void, any Error>, Promise<Value, any Error>)
  {
    let promise = Promise<Value, any Error>()
    let task = start {
      do { promise.complete(.success(try await body())) } catch {
        promise.complete(.failure(error))
      }
    }
    return (task, promise)
  }

  /// Like `run`, for code that waits only for the cluster.
  package func wait<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value) throws
    -> Value
  {
    let (task, promise) = startPolled(body)
    defer { task.cancel() }
    let deadline = clock(after: Self.requestTimeout)
    while promise.currentResult == nil, world.step(until: deadline) {}
    guard let result = promise.currentResult else { throw timeoutError(after: Self.requestTimeout) }
    return try result.get()
  }

  private func timeoutError(after timeout: Duration) -> SimulationError {
    nodeFailure
      ?? error(
        .timedOut,
        "the operation did not finish within \(timeout) of simulated time; check that a majority "
          + "of the nodes is running and connected")
  }

  // MARK: Requests

  /// Runs the simulation until a leader has committed its entire log and can reach a majority.
  ///
  /// - Returns: The ID of the leader.
  /// - Throws: `SimulationError` if there is no such leader after 60 seconds of simulated time.
  public func leader() throws -> NodeID { try wait { [self] in try await findLeader() } }

  /// Waits for a leader. Returns it, or a running node of this program if the leader has another.
  private func defaultNode() throws -> NodeID {
    let leader = try leader()
    guard let id = ([leader] + nodes).first(where: { isUp($0) && runsThisProgram($0) }) else {
      throw error(.invalidArgument, "no node runs this program; restart a node with it first")
    }
    return id
  }

  func findLeader() async throws -> NodeID {
    while true {
      for id in nodes where isUp(id) {
        let node = anyNode(id)
        guard let status = try? await node.status(), status.role == .leader,
          status.commit == status.last.index,
          (try? await node.preparedRuntime.attemptLinearizableRead()) != nil
        else { continue }
        return id
      }
      try await sleep(for: .milliseconds(10))
    }
  }

  /// Performs a command, and runs the simulation until the node has applied it.
  ///
  /// - Parameters:
  ///   - command: The command to apply.
  ///   - idempotencyKey: See `ReplicatedStateMachine.perform`.
  ///   - node: The node that receives the command, or `nil` to wait for a leader and use it.
  /// - Returns: The state machine's output.
  /// - Throws: The errors of `ReplicatedStateMachine.perform`, or `SimulationError` after 60
  ///   seconds of simulated time.
  @discardableResult
  public func perform<Machine>(
    _ command: Machine.Command, idempotencyKey: String? = nil, on node: NodeID? = nil
  ) throws -> Machine.Output where Node == ReplicatedStateMachine<Machine> {
    let node = self[try node ?? defaultNode()]
    return try wait { try await node.perform(command, idempotencyKey: idempotencyKey) }
  }

  /// Performs a linearizable read of a state machine in memory. Read a database inside `run`.
  ///
  /// - Parameters:
  ///   - node: The node to read from, or `nil` to wait for a leader and use it.
  ///   - body: Extracts a value from the state machine.
  /// - Returns: The result of `body`.
  /// - Throws: The errors of `ReplicatedStateMachine.read`, or `SimulationError` after 60 seconds
  ///   of simulated time.
  public func read<Machine: StateMachine, Value: Sendable>(
    on node: NodeID? = nil, _ body: @escaping @Sendable (Machine) throws -> Value
  ) throws -> Value where Node == ReplicatedStateMachine<Machine> {
    let node = self[try node ?? defaultNode()]
    return try wait { try await node.read(body) }
  }
}
