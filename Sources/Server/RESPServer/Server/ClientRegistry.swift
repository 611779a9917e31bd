import NIOCore
import RaftLog
import Synchronization

/// Tracks the open connections and enforces their shared memory budget.
///
/// The budget covers the memory used for requests and replies. It is a soft limit: while the total
/// exceeds it, a client is disconnected if its own use grows and is above `guaranteedBytes`.
/// Large replies are reserved before they are encoded; see `ReplyBuilder`.
///
/// Use the registry only on its event loop, unless a method says otherwise.
final class ClientRegistry: @unchecked Sendable {
  let memoryBytesMax: Int
  private let turns: TurnScheduler
  private var handlers: [UInt64: ClientHandler] = [:]
  private var lastID: UInt64 = 0
  private let chargedBytes = Atomic(0)
  /// The memory that a client may use even if the budget is exceeded. Half of the budget is divided
  /// equally among the clients.
  private let guaranteedBytes = Atomic(0)
  private let abandonedCount = Atomic(0)
  private var rateSample: (time: Duration, count: UInt64, rate: Int)?
  private var isShuttingDown = false
  private let shutdown = Promise<Void, Never>()

  /// The number of requests processed since startup, including those of closed connections.
  var requestCount: UInt64 {
    handlers.values.reduce(closedConnectionRequestCount) { $0 + $1.requestCount }
  }
  private var closedConnectionRequestCount: UInt64 = 0
  /// The number of clients blocked in `XREAD BLOCK`.
  var blockedCount: Int { handlers.values.count { $0.isBlockedOnStreams } }
  var count: Int { handlers.count }
  /// The number of connections accepted since startup.
  var acceptedCount: UInt64 { lastID }
  var ids: [UInt64] { handlers.keys.sorted() }

  /// The memory of all clients' requests and replies.
  var memoryBytes: Int { chargedBytes.load(ordering: .relaxed) }
  /// The memory for a new batch. Closing a connection does not free its batch, so batches shrink
  /// to one request before the budget runs out.
  var batchBytesMax: Int { max(memoryBytesMax - memoryBytes, 0) / 16 / (1 + handlers.count / 64) }
  /// The totals since startup that `INFO` reports.
  var traffic = (inputBytes: 0, outputBytes: 0, rejectedConnections: 0)

  init(memoryBytesMax: Int, _ turns: TurnScheduler) {
    (self.memoryBytesMax, self.turns) = (memoryBytesMax, turns)
  }

  func nextID() -> UInt64 {
    lastID += 1
    return lastID
  }

  subscript(id: UInt64) -> ClientHandler? { handlers[id] }

  func register(_ handler: ClientHandler) {
    handlers[handler.id] = handler
    updateGuarantee()
    if isShuttingDown { handler.shutDown() }
  }

  func unregister(_ handler: ClientHandler) {
    handlers[handler.id] = nil
    updateGuarantee()
    closedConnectionRequestCount += handler.requestCount
    completeShutdownIfDrained()
  }

  /// Calls `body` for each of the clients `ids` that is still connected when it is reached, and then
  /// `completion`. This can take many turns, which go before those of waiting `CLIENT` commands.
  func visit(
    _ ids: [UInt64], _ body: @escaping (ClientHandler) -> Void,
    then completion: @escaping () -> Void
  ) {
    var remaining = ids[...]
    func resume() {
      while let id = remaining.popFirst() {
        if let handler = handlers[id] { body(handler) }
        if turns.isTurnOver { return turns.enqueue(in: .administration, isFirst: true, resume) }
      }
      completion()
    }
    resume()
  }

  private func updateGuarantee() {
    let count = handlers.count + abandonedCount.load(ordering: .relaxed)
    guaranteedBytes.store(memoryBytesMax / 2 / max(count, 1), ordering: .relaxed)
  }

  /// Counts the operation of a closed connection as a client, until this method is called again
  /// with `-bytes`. Safe to call from any thread.
  func chargeAbandoned(_ bytes: Int) {
    abandonedCount.add(bytes.signum(), ordering: .relaxed)
    chargedBytes.add(bytes, ordering: .relaxed)
  }

  /// Records that a client's memory use changed by `delta` bytes and is now `clientTotal` bytes.
  /// Safe to call from any thread.
  ///
  /// - Returns: `false` if the client is over budget and must be disconnected.
  func charge(_ delta: Int, clientTotal: Int) -> Bool {
    let total = chargedBytes.add(delta, ordering: .relaxed).newValue
    return delta <= 0 || total <= memoryBytesMax
      || clientTotal <= guaranteedBytes.load(ordering: .relaxed)
  }

  /// Returns the requests per second since the previous call. Calls less than 100 ms apart, which
  /// would give a noisy rate, return the same value.
  func sampleRequestRate(at now: Duration) -> Int {
    let count = requestCount
    guard let last = rateSample else {
      rateSample = (now, count, 0)
      return 0
    }
    guard now - last.time >= .milliseconds(100) else { return last.rate }
    let rate = Int(Double(count - last.count) / ((now - last.time) / Duration.seconds(1)))
    rateSample = (now, count, rate)
    return rate
  }

  // MARK: Shutdown

  /// Closes each connection after it has processed the requests already received.
  func beginShutdown() {
    isShuttingDown = true
    visit(ids, { $0.shutDown() }, then: completeShutdownIfDrained)
  }

  /// Closes each connection after the replies to the requests that have started.
  func discardRequests() { visit(ids, { $0.closeAfterReplies() }, then: {}) }

  func disconnectAll() { visit(ids, { $0.disconnect() }, then: completeShutdownIfDrained) }

  private func completeShutdownIfDrained() {
    if isShuttingDown, handlers.isEmpty { completeShutdown() }
  }

  /// Resumes the callers of `waitForShutdown()`. Safe to call from any thread.
  func completeShutdown() { shutdown.complete(.success(())) }

  /// Waits until shutdown has begun and all connections have closed. Safe to call from any thread.
  func waitForShutdown() async { _ = await shutdown.result() }
}
