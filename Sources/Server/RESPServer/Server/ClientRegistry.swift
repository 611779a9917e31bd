import NIOCore
import Synchronization

/// Tracks the open connections and enforces their shared memory budget.
///
/// The budget bounds the memory used for requests and replies, however much clients send and
/// however slowly they read. Use the registry only on its event loop, unless a method says
/// otherwise.
final class ClientRegistry: @unchecked Sendable {
  private let heldBytesMax: Int
  private var handlers: [UInt64: ClientHandler] = [:]
  private var lastID: UInt64 = 0
  private var heldBytes = 0
  private var isDismissed = false
  private let end = Mutex<(isComplete: Bool, waiters: [CheckedContinuation<Void, Never>])>(
    (false, []))

  /// The number of requests processed since startup, including those of closed connections.
  var requests: UInt64 { handlers.values.reduce(pastRequests) { $0 + $1.requests } }
  private var pastRequests: UInt64 = 0
  /// The number of clients blocked in `XREAD BLOCK`.
  var waitingCount: Int { handlers.values.count { $0.isFollowing } }
  var count: Int { handlers.count }
  /// The number of connections accepted since startup.
  var total: UInt64 { lastID }
  var all: [ClientHandler] { handlers.values.sorted { $0.id < $1.id } }

  /// The memory that a client may use even if the budget is exceeded. Half of the budget is divided
  /// equally among the clients.
  private var shareBytes: Int { heldBytesMax / 2 / max(handlers.count, 1) }

  init(heldBytesMax: Int) { self.heldBytesMax = heldBytesMax }

  func newID() -> UInt64 {
    lastID += 1
    return lastID
  }

  subscript(id: UInt64) -> ClientHandler? { handlers[id] }

  func came(_ handler: ClientHandler) {
    handlers[handler.id] = handler
    if isDismissed { handler.dismiss() }
  }

  func left(_ handler: ClientHandler) {
    handlers[handler.id] = nil
    pastRequests += handler.requests
    endIfAllGone()
  }

  /// Records that a client's memory use changed by `delta` bytes and is now `clientTotal` bytes.
  ///
  /// - Returns: `false` if the client is over budget and must be disconnected.
  func hold(_ delta: Int, of clientTotal: Int) -> Bool {
    heldBytes += delta
    return delta <= 0 || heldBytes <= heldBytesMax || clientTotal <= shareBytes
  }

  // MARK: Shutdown

  /// Closes each connection after it has processed the requests already received.
  func dismiss() {
    isDismissed = true
    for handler in all { handler.dismiss() }
    endIfAllGone()
  }

  func cutOff() { for handler in all { handler.cutOff() } }

  private func endIfAllGone() {
    if isDismissed, handlers.isEmpty { areOver() }
  }

  /// Resumes the callers of `waitForShutdown()`. Safe to call from any thread.
  func areOver() {
    let waiters = end.withLock { state in
      state.isComplete = true
      defer { state.waiters = [] }
      return state.waiters
    }
    for continuation in waiters { continuation.resume() }
  }

  /// Waits until shutdown has begun and all connections have closed. Safe to call from any thread.
  func allGone() async {
    await withCheckedContinuation { continuation in
      let isComplete = end.withLock { state in
        if !state.isComplete { state.waiters.append(continuation) }
        return state.isComplete
      }
      if isComplete { continuation.resume() }
    }
  }
}
