package import CoreMetrics
package import LogFormat
import LogIO
package import LogStorage
package import Logging
package import NIOCore
package import NIOPosix
import Raft
package import RaftNode
package import RaftRuntime
import Synchronization
import SystemPackage

/// The production `NodeHost`, which uses TCP sockets, threads and the system clocks.
///
/// The sockets share the node's event loop, so a message is decoded and processed, and its reply is
/// sent, without switching threads.
package final class TCPHost: NodeHost, @unchecked Sendable {
  /// The host's own group, or nil if it runs on the application's group.
  private let group: MultiThreadedEventLoopGroup?
  /// Nil if the host has its own group.
  private let shared: SharedEventLoop?
  /// The node's event loop. A server can share it to avoid thread switches.
  package let loop: any EventLoop
  private let workers: [HostLane: Worker]
  /// The threads of the lanes that are not essential, once they have been used.
  private let optionalWorkers = Mutex<[HostLane: Worker]>([:])
  package let messageQueue: LogMessageQueue?
  /// A logger that never blocks, because it writes to `messageQueue`.
  package let logger: Logger
  /// Nil if connections are not encrypted.
  package let tls: ServerTLS?
  /// Restricts the addresses of the host's listeners, including those of servers on its loop.
  package let bindPolicy: (any BindPolicy)?
  /// True once the event loop accepts no more work.
  private let isShutDown = Mutex(false)
  /// The work that `execute` has queued. The event loop runs all of it in one NIO task.
  ///
  /// This lock is separate from the `isShutDown` lock, which `execute` still holds when it wakes
  /// the event loop. If one lock protected both values, the loop would wake up and immediately
  /// block on that lock.
  private let pendingWork = Mutex<[WorkItem]>([])

  // These properties are confined to the event loop.
  private let polls = PollNotifier()
  package private(set) lazy var turns = TurnScheduler(on: self, runAfterPoll: polls.notify)
  /// The time that `pendingWork` has taken since it last waited for a poll, or nil during that wait.
  private var timeSincePoll: Duration? = .zero
  private var links: [PeerLink] = []
  private weak var delegate: (any PeerDelegate)?
  private var listener: (any Channel)?
  private var bindings: [ListenerBinding] = []
  private var isNetworkClosed = false
  private lazy var resolver = NameResolver(loop: loop) { [weak self] name, completion in
    NameLookup.start(name) { [weak self] outcome in self?.execute { completion(outcome) } }
  }

  /// Starts one thread for each essential lane, and one for the event loop unless a group is given.
  ///
  /// - Parameters:
  ///   - logger: Receives connection events and rejections.
  ///   - certificates: The certificates for TLS with peers and clients, or nil for plaintext.
  ///   - eventLoopGroup: The application's group. The host uses one of its loops and never shuts it
  ///     down.
  ///   - bindPolicy: Restricts the listen addresses, or nil to allow all.
  ///   - node: The ID with which the host's metrics are labeled.
  ///   - metrics: Receives the expiry times of the certificates.
  ///   - lanes: The lanes whose threads start now. The others start on first use.
  /// - Throws: `NodeError` if the certificates or the group cannot be used, or if a lane's thread
  ///   cannot be started.
  package init(
    logger: Logger, certificates: Certificates? = nil, eventLoopGroup: (any EventLoopGroup)? = nil,
    bindPolicy: (any BindPolicy)? = nil, node: NodeID = 1,
    metrics: any MetricsFactory = NOOPMetricsHandler.instance,
    lanes: [HostLane] = HostLane.essential
  ) throws {
    self.bindPolicy = bindPolicy
    shared = try eventLoopGroup.map { try SharedEventLoop(in: $0) }
    let queue = LogMessageQueue.serving(logger)
    (messageQueue, self.logger) = (queue, queue.wrap(logger))
    let tls = try certificates.map {
      try ServerTLS($0, node: node, metrics: metrics, logger: queue.wrap(logger))
    }
    self.tls = tls
    var workers: [HostLane: Worker] = [:]
    do throws(Errno) {
      for lane in lanes { workers[lane] = try Worker() }
    } catch {
      for worker in workers.values { worker.stop() }
      tls?.stop()
      throw NodeError(code: .threadCreationFailed, message: "cannot start a thread: \(error)")
    }
    self.workers = workers
    if let shared {
      (group, loop) = (nil, shared.loop)
    } else {
      // Create the group last, because throwing after this point would leak its thread.
      let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
      (self.group, loop) = (group, group.next())
    }
  }

  package var now: Duration { BootClock.now }
  package var wallClockMilliseconds: UInt64 { wallClockNow() }
  package var isOnLoop: Bool { loop.inEventLoop }
  package func nextRandom() -> UInt64 { UInt64.random(in: 0 ... .max) }

  @discardableResult
  package func execute(_ work: @escaping @Sendable () -> Void) -> Bool {
    isShutDown.withLock { isShutDown in
      guard !isShutDown else { return false }
      let isFirst = pendingWork.withLock { items in
        items.append(WorkItem(run: work))
        return items.count == 1
      }
      if isFirst { loop.execute { [self] in runBetweenPolls() } }
      return true
    }
  }

  /// Work that always submits more work must not keep the loop from reading its sockets.
  private func runBetweenPolls() {
    guard let earlier = timeSincePoll else { return }
    let start = now
    runPendingWork()
    let total = earlier + now - start
    timeSincePoll = total
    guard total >= .milliseconds(4), !isNetworkClosed else { return }
    polls.open(on: loop, shared: shared)
    let isWaiting = polls.notify { [self] in
      timeSincePoll = .zero
      runBetweenPolls()
    }
    timeSincePoll = isWaiting ? nil : .zero
  }

  private func runPendingWork() {
    let batch = pendingWork.withLock { items in
      defer { items = [] }
      return items
    }
    for item in batch { item.run() }
  }

  package func execute(at time: Duration, _ work: @escaping @Sendable () -> Void) {
    let delay = min(max(time - now, .zero), .seconds(Int32.max))
    let deadline = NIODeadline.now() + .nanoseconds(delay.totalNanoseconds)
    if let shared {
      shared.schedule(at: deadline, work)
    } else {
      loop.scheduleTask(deadline: deadline, work)
    }
  }

  package func onLoopExit(_ handler: @escaping @Sendable () -> Void) {
    shared?.onExit { [self] in
      isShutDown.withLock { $0 = true }
      runPendingWork()
      handler()
    }
  }

  @discardableResult
  package func execute(on lane: HostLane, _ work: @escaping @Sendable () -> Void) -> Bool {
    if let worker = workers[lane] { return worker.enqueue(work) }
    return optionalWorkers.withLock { workers in
      if workers[lane] == nil, !isShutDown.withLock({ $0 }) { workers[lane] = try? Worker() }
      return workers[lane]?.enqueue(work) ?? false
    }
  }

  package func progress(of lane: HostLane) -> UInt64? {
    (workers[lane] ?? optionalWorkers.withLock { $0[lane] })?.progress
  }

  package func sleep(_ time: Duration) { BlockingThread.sleep(for: time) }

  package func shutdown() async {
    isShutDown.withLock {
      if !exchange(&$0, with: true) { loop.execute { [self] in runPendingWork() } }
    }
    tls?.stop()
    // Drain the event loop first, because its remaining tasks may submit work to the lanes.
    if let shared { await shared.close() } else { try? await loop.submit {}.get() }
    for lane in HostLane.essential { await workers[lane]?.shutdown() }
    // A digest may be reading a database that the application closes next.
    await optionalWorkers.withLock { $0.removeValue(forKey: .digest) }?.shutdown()
    // Do not wait for the store, which may never respond, or for a read without a client.
    optionalWorkers.withLock { for worker in $0.values { worker.stop() } }
    try? await group?.shutdownGracefully()
    await messageQueue?.flush()
  }

  // MARK: Listening

  /// Binds a listening socket, and waits while its address is unavailable; see `ListenerBinding`.
  ///
  /// - Throws: `CancellationError` if the task is cancelled or the node stops first.
  package func bind(host: String, port: Int, _ bootstrap: @escaping @Sendable () -> ServerBootstrap)
    async throws -> any Channel
  {
    let bound = Promise<any Channel, any Error>()
    let isScheduled = execute { [self] in
      bind(bootstrap(), host: host, port: port) { bound.complete($0) }
    }
    guard isScheduled, let result = await bound.resultUnlessCancelled() else {
      // `closeAll` ends the attempts.
      throw CancellationError()
    }
    return try result.get()
  }

  private func bind(
    _ bootstrap: ServerBootstrap, host: String, port: Int,
    _ completion: @escaping @Sendable (Result<any Channel, any Error>) -> Void
  ) {
    guard !isNetworkClosed else { return completion(.failure(CancellationError())) }
    let binding = ListenerBinding(
      bootstrap, host: host, port: port, resolver: resolver, loop: loop, logger: logger,
      completion: completion)
    bindings.append(binding)
    binding.start()
  }

  // MARK: Peers

  package func listen(as localAddress: PeerAddress, _ delegate: any PeerDelegate) {
    self.delegate = delegate
    polls.open(on: loop, shared: shared)
    let bootstrap = PeerListener(logger: logger, delegate: delegate, tls: tls, turns: turns)
      .bootstrap(on: loop, shared: shared, policy: bindPolicy)
    bind(bootstrap, host: localAddress.host, port: localAddress.port) { [self] result in
      switch result {
      case .success(let channel):
        listener = channel
        for link in links { link.connect() }
      case .failure(is CancellationError): break
      case .failure(let error): delegate.listenFailed(SocketError.reason(of: error))
      }
    }
  }

  package func connect(_ addresses: [PeerAddress]) {
    guard !isNetworkClosed, let delegate, let peer = addresses.first?.id else { return }
    if let link = links.first(where: { $0.peer == peer }) { return link.updateAddresses(addresses) }
    let link = PeerLink(addresses, loop: loop, logger: logger, delegate: delegate) {
      [loop, tls, shared, resolver] address, initializer in
      resolver.resolve(address.host).flatMap { addresses in
        address.dial(addresses, on: loop, tls) { channel in
          loop.makeCompletedFuture { try shared?.register(channel) }
            .flatMap { initializer(channel) }
        }
      }
    }
    links.append(link)
    if listener != nil { link.connect() }
  }

  package func disconnect(_ peer: NodeID) {
    guard let i = links.firstIndex(where: { $0.peer == peer }) else { return }
    links.remove(at: i).close()
  }

  package func send(_ packet: Packet) -> Bool {
    links.first { $0.peer == packet.envelope.to }?.send(packet, among: links) ?? false
  }

  package func flush() { for link in links { link.flush() } }
  package func announce() { for link in links { link.announce() } }

  package func closeAll() {
    isNetworkClosed = true
    for link in links { link.close() }
    for binding in exchange(&bindings, with: []) { binding.cancel() }
    resolver.close()
    listener?.close(promise: nil)
  }
}
