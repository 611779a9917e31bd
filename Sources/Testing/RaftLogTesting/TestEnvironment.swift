public import LogFormat
import RaftLog

/// The simulated clock, tasks and network of a `TestCluster` or of `TestHosts`.
public class TestEnvironment: @unchecked Sendable {
  /// The seed with which the cluster was created.
  public let seed: UInt64
  package let tasks: SimulatedTasks
  package let world: SimulatedWorld
  /// The faults that `runWithFaults` has injected.
  var faultLog: [String] = []

  init(seed: UInt64, in world: SimulatedWorld, tasks: SimulatedTasks) {
    (self.seed, self.world, self.tasks) = (seed, world, tasks)
  }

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

  // MARK: Network and disks

  /// Returns the simulated address of a node, for use with `ClusterNode.add`.
  public func address(of node: NodeID) -> String { SimulatedWorld.address(of: node).address }

  /// Partitions a node from all other nodes, in both directions, until `heal()` is called.
  public func isolate(_ node: NodeID) { world.isolate(node) }

  /// Removes all network partitions.
  public func heal() { world.heal() }

  /// Lengthens the round trip between any two nodes by `delay`, which replaces the previous value.
  public func setRoundTripDelay(_ delay: Duration) {
    world.setNetworkDelay(delay.simulatedNanoseconds / 2)
  }

  /// Lengthens each synced write of a node's log by `delay`, which replaces the previous value. The
  /// delay also applies after a restart.
  public func setWriteDelay(_ delay: Duration, of node: NodeID) {
    world.setWriteDelay(delay.simulatedNanoseconds, of: node)
  }

  // MARK: Errors

  func error(_ code: SimulationError.Code, _ message: String, cause: (any Error)? = nil)
    -> SimulationError
  {
    SimulationError(
      code: code, message: message, seed: seed, faults: faultLog, underlyingError: cause)
  }

  /// An error for the first node that has failed, if there is one.
  package var nodeFailure: SimulationError? { nil }
}
