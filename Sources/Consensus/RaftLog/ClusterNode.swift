import Logging
import Raft
public import ServiceLifecycle
import Synchronization
import Tracing

/// One node of a Raft cluster. Create it as a `ReplicatedLog` or a `ReplicatedStateMachine`.
///
/// A node takes no threads, files or locks until it runs. Run it for the duration of a closure with
/// `withRunning`, or add it to a `ServiceGroup` before the services that use it.
///
/// Any member that has finished joining accepts writes and reads, and contacts the leader on the
/// caller's behalf. While there is no leader, requests wait for up to
/// `NodeConfiguration.requestTimeout` and then fail with `notLeader`. Membership changes and
/// leadership transfers are not forwarded: on a follower they fail with `notLeader`, and
/// `ReplicatedLogError.leader` identifies the leader.
///
/// Requests throw `ReplicatedLogError`. In addition to the codes that each method lists, a request
/// fails with `notRunning` if the node is never run, with `stopped` if it has stopped, and with
/// `cancelled` if its task is cancelled.
public class ClusterNode: Service, @unchecked Sendable {
  // The conformance is unchecked only because the class is not final.

  private struct Lifecycle {
    var hasRun = false
    var isStopRequested = false
    var isInterrupted = false
    var lock: (any DirectoryLock)?
    var absolutePath: String?
  }

  /// The configuration with which the node was created.
  public final let configuration: NodeConfiguration
  final let leadershipPublisher = LeadershipPublisher()
  private let applier: Applier
  final var supportedVersion: Int { applier.supportedVersion }
  /// The executor of a persistent state machine, whose tasks must not make requests.
  private let executor: BlockingExecutor?
  private let tracer: (any Tracer)?
  private let lifecycle = Mutex(Lifecycle())
  private let runtime = RuntimeReference()
  private let executorSlot = ForwardingExecutor.Slot()
  /// Completed when the runtime exists, or when it is certain that it never will.
  private let preparation = Promise<Void, Never>()
  private let termination = Promise<Void, any Error>()

  init(
    _ configuration: NodeConfiguration, state: any ReplicaState, executor: BlockingExecutor? = nil
  ) {
    self.configuration = configuration
    self.executor = executor
    applier = Applier(state)
    tracer = configuration.tracer is NoOpTracer ? nil : configuration.tracer
  }

  /// The lowest `NodeOptions.stateBytesMax` of this node and the voters that it has contacted.
  ///
  /// Use it to decide whether to propose a command. It must not influence how a command is applied.
  package final var stateBytesMax: Int? {
    runtime.load()?.stateBytesMax ?? configuration.options.stateBytesMax
  }

  /// The data directory, even if the process has changed its working directory since the start.
  final var absolutePath: String {
    lifecycle.withLock { $0.absolutePath } ?? configuration.directory
  }

  // MARK: Lifecycle

  /// Runs the node until `stop()` is called, its service group shuts down or the task is cancelled.
  ///
  /// A node runs only once. When this method returns, the node has released its threads, its port,
  /// its log files and the lock on its data directory.
  ///
  /// - Throws: `LogError` if the data directory is locked or cannot be opened, or `NodeError` for
  ///   any other fatal error.
  public final func run() async throws {
    try start()
    try await withTaskCancellationOrGracefulShutdownHandler {
      try await releaseResources()
    } onCancelOrGracefulShutdown: { [self] in
      stop()
    }
  }

  /// Runs the node while `body` executes, and then shuts it down gracefully.
  ///
  /// If the node fails, `body` is cancelled.
  ///
  /// - Parameters:
  ///   - isolation: The actor on which `body` runs, which is that of the caller.
  ///   - body: The code that uses the node.
  /// - Returns: The result of `body`.
  /// - Throws: The errors of `run()` if the node fails, and otherwise the error of `body`.
  public final func withRunning<Result>(
    isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Result
  ) async throws -> Result {
    try start()
    let result = await cancellable(body, isolation: isolation) { [termination] in
      if case .failure? = await termination.resultUnlessCancelled() { true } else { false }
    }
    stop()
    try await releaseResources()
    return try result.get()
  }

  /// Begins a graceful shutdown and returns immediately.
  ///
  /// The node rejects new writes, transfers leadership if it is the leader, waits up to one second
  /// for pending requests and closes the log. `run()` then returns. If the node has not been run
  /// yet, `run()` will return at once.
  public final func stop() {
    lifecycle.withLock { $0.isStopRequested = true }
    if let runtime = runtime.load() { runtime.stop() } else { endWithoutRunning(.success(())) }
  }

  /// Stops a node whose application keeps running, and must learn of that through an error.
  final func interrupt() {
    lifecycle.withLock { $0.isInterrupted = true }
    stop()
  }

  /// Whether the application has stopped the node, so that its sequences end without an error.
  final var hasShutDown: Bool {
    if case .success? = outcome { !lifecycle.withLock { $0.isInterrupted } } else { false }
  }

  /// Locks the data directory and creates the runtime on a custom host, without starting it.
  ///
  /// - Parameters:
  ///   - directory: Replaces the directory in the configuration.
  ///   - origin: Replaces the bootstrap of a hosted group.
  ///   - host: Called once the directory is locked.
  @discardableResult
  package final func prepare<Host: NodeHost>(
    in directory: (any StorageDirectory)? = nil, origin: GroupOrigin? = nil, host: () throws -> Host
  ) throws -> Host {
    try lifecycle.withLock { try prepare(&$0, directory, origin: origin, host) }
  }

  private func prepare<Host: NodeHost>(
    _ lifecycle: inout Lifecycle, _ custom: (any StorageDirectory)?, origin: GroupOrigin? = nil,
    _ makeHost: () throws -> Host
  ) throws -> Host {
    do {
      var options = try configuration.validated()
      try applier.validateSupportedVersion()
      options.origin = origin
      options.node.noopPayload = applier.kind.noopPayload
      options.node.retainedEntriesAddState = applier.kind != .log
      if custom == nil { try LogOpener.requireNoUnfinishedSibling(of: options.path) }
      let directory = try custom ?? POSIXDirectory(path: options.path, create: true)
      lifecycle.lock = try LogOpener.lock(
        directory, options: options.node.engine, isMember: true, seed: .random(in: 0 ... .max))
      lifecycle.absolutePath = POSIXDirectory.absolutePath(options.path)
      let host = try makeHost()
      if let queue = host.messageQueue { options.queueMessages(in: queue) }
      let prepared = NodeHandle(
        options, host: host, directory: directory, applier: applier, leadership: leadershipPublisher
      ) { [termination, leadershipPublisher, options] error in
        if let error {
          options.logger.error(
            "node failed", metadata: ["node": "\(options.id)", "error": "\(error)"])
        }
        termination.complete(error.map { .failure($0) } ?? .success(()))
        leadershipPublisher.finish()
      }
      runtime.storeIfNil(prepared)
      preparation.complete(.success(()))
      return host
    } catch {
      let error = (error as? StorageError).map { LogError($0) } ?? error
      lifecycle.lock.take()?.release()
      endWithoutRunning(.failure(error))
      throw error
    }
  }

  /// Starts the node without waiting for it to stop. It uses TCP unless `prepare` was called.
  package final func start() throws {
    try lifecycle.withLock { lifecycle in
      guard !exchange(&lifecycle.hasRun, with: true) else {
        throw NodeError(
          code: .alreadyRun,
          message: "the node has already been run; use one of run(), withRunning and a service "
            + "group, and create a new instance to restart it")
      }
      guard runtime.load() == nil, !lifecycle.isStopRequested else { return }
      _ = try prepare(&lifecycle, nil) { try configuration.makeHost() }
    }
    runtime.load()?.start()
  }

  private func endWithoutRunning(_ result: Result<Void, any Error>) {
    termination.complete(result)
    preparation.complete(.success(()))
    leadershipPublisher.finish()
  }

  /// Waits until the node has stopped, and throws the reason if it has failed.
  final func releaseResources() async throws {
    let result = await termination.result()
    await runtime.load()?.shutdown()
    lifecycle.withLock { $0.lock.take()?.release() }
    try result.get()
  }

  /// Returns whether the node can serve requests and, if not, why. Use it for readiness probes.
  ///
  /// The call does not wait for the disk, the state machine or the network, and may be made before
  /// the node runs and after it has stopped.
  ///
  /// Unless the node is catching up, it also fails the requests that have waited for it for a few
  /// seconds. Writes that may have been accepted fail with `unknownOutcome` or `unknownOutput`, and
  /// other requests with `notLeader` once `NodeConfiguration.requestTimeout` has expired. A removed
  /// node does not wait for that timeout.
  public final func readiness() async -> Readiness {
    if let readiness = await runtime.load()?.readiness() { return readiness }
    return switch outcome {
    case nil: .starting
    case .success: .shuttingDown
    case .failure(let error): Readiness(.halted, "\(error)")
    }
  }

  /// The result with which the node stopped, or nil if it has not stopped.
  package final var outcome: Result<Void, any Error>? { termination.currentResult }

  /// An executor that runs tasks on this node's event loop, which saves two thread switches per append.
  ///
  /// Pass it to `withTaskExecutorPreference`. The node does nothing else while such a task runs, so
  /// the task must do little between suspensions, and must never block. Not every `await` suspends:
  /// `enqueue`, for example, does not. A loop that waits for no commit must sleep or yield.
  public final var taskExecutor: any TaskExecutor {
    executorSlot.executor(for: runtime) { $0.load()?.host.execute($1) ?? false }
  }

  /// The runtime, for callers that use callbacks instead of tasks. Call `prepare` first.
  package final var preparedRuntime: NodeHandle { runtime.load()! }

  // MARK: Requests

  /// Runs a request once the node is running.
  ///
  /// - Parameters:
  ///   - name: The name of the tracing span, without its prefix, or `nil` for no span.
  ///   - body: Makes the request.
  @inline(__always) final func request<Value>(
    _ name: String?, _ body: (NodeHandle) async throws(ReplicatedLogError) -> Value
  ) async throws(ReplicatedLogError) -> Value {
    let span = startSpan(name)
    defer { span?.end() }
    do throws(ReplicatedLogError) {
      if Task.isCancelled { throw .cancelledBeforeStart }
      if let executor, executor.isCurrent { throw Self.reentrantRequest }
      let runtime =
        if let running = runtime.load() { running } else { try await waitUntilRunning() }
      return try await body(runtime)
    } catch {
      let error = await addingCause(to: error)
      span?.attributes["error.type"] = error.code.description
      span?.setStatus(SpanStatus(code: .error))
      span?.recordError(error)
      throw error
    }
  }

  private func startSpan(_ name: String?) -> (any Tracing.Span)? {
    guard let tracer, let name else { return nil }
    let span = tracer.startSpan("raftlog.\(name)", ofKind: .client)
    span.attributes["raftlog.node"] = "\(configuration.id)"
    return span
  }

  private static let reentrantRequest = ReplicatedLogError(
    .invalidRequest,
    "the state machine cannot wait for its own node, because the node is waiting for the state "
      + "machine; make the request from a leader service")

  /// Waits for `run()`. A service group starts its services concurrently, in any order.
  private func waitUntilRunning() async throws(ReplicatedLogError) -> NodeHandle {
    let timeout = configuration.clampedTimeout
    await preparation.wait(atMost: timeout)
    if Task.isCancelled { throw .cancelledBeforeStart }
    if let runtime = runtime.load() { return runtime }
    if outcome != nil { throw .stopped }
    throw ReplicatedLogError(
      .notRunning,
      "the node was not run within \(timeout); make requests inside withRunning, or call run() or "
        + "add the node to a service group")
  }

  /// Adds the outage or the failure of the node to an error that it may have caused.
  final func addingCause(to error: ReplicatedLogError) async -> ReplicatedLogError {
    // A request can fail without suspending, and its caller may retry at once on `taskExecutor`.
    await Task.yield()
    if error.code == .notLeader { return runtime.load()?.explain(error) ?? error }
    // Pending requests fail just before the node records its outcome. A status request runs after
    // that on the event loop, and fails only if the node has stopped.
    if error.code == .unknownOutcome, let runtime = runtime.load() {
      do {
        _ = try await runtime.status()
        return error
      } catch {}
    } else if error.code != .stopped {
      return error
    }
    guard case .failure(let cause)? = await termination.resultUnlessCancelled() else {
      return error
    }
    return error.code == .stopped ? .nodeFailed(cause) : error.adding(cause)
  }

  /// Appends encoded entries atomically, and returns the index of the last one once committed.
  @inline(__always) package final func append(payloads: [Bytes], options: ProposalOptions)
    async throws(ReplicatedLogError) -> LogIndex
  {
    // The common case bypasses `request`, whose closure costs several percent of the throughput.
    if tracer == nil, !Task.isCancelled, let runtime = runtime.load() {
      do {
        return try await runtime.append(payloads, options: options)
      } catch {
        throw await addingCause(to: error)
      }
    }
    return try await request("append") { (runtime) throws(ReplicatedLogError) in
      try await runtime.append(payloads, options: options)
    }
  }
}

/// Like `AtomicLazyReference`, whose `load` is not specialized and looks up metadata in each request.
private final class RuntimeReference: @unchecked Sendable {
  private let isClaimed = Atomic(false)
  private let isSet = Atomic(false)
  private var value: NodeHandle?

  func load() -> NodeHandle? { isSet.load(ordering: .acquiring) ? value : nil }

  func storeIfNil(_ new: NodeHandle) {
    guard !isClaimed.exchange(true, ordering: .relaxed) else { return }
    value = new
    isSet.store(true, ordering: .releasing)
  }
}
