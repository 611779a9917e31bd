// Clients: who is connected, and what is held for all of them together.
//
// What must always hold: what clients make a server keep has a bound, whatever they send or do not read.

import NIOCore
import Synchronization

/// Touched on its loop only, except where it says otherwise.
final class ClientRegistry: @unchecked Sendable {
  private let heldBytesMax: Int
  private var handlers: [UInt64: ClientHandler] = [:]
  private var lastID: UInt64 = 0
  private var heldBytes = 0
  private var isDismissed = false
  private let end = Mutex<(isOver: Bool, waiting: [CheckedContinuation<Void, Never>])>((false, []))

  /// Requests so far, and those of clients that have gone.
  var requests: UInt64 { handlers.values.reduce(pastRequests) { $0 + $1.requests } }
  private var pastRequests: UInt64 = 0
  /// Those that wait for entries of streams.
  var waitingCount: Int { handlers.values.count { $0.isFollowing } }
  var count: Int { handlers.count }
  /// Connections so far.
  var total: UInt64 { lastID }
  var all: [ClientHandler] { handlers.values.sorted { $0.id < $1.id } }

  /// What a client may have whatever the others do: half of everything for all of them.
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

  /// A client makes the server keep so many bytes more, or fewer.
  ///
  /// - Returns: false if that is too much, and it has to go.
  func hold(_ bytes: Int, of held: Int) -> Bool {
    heldBytes += bytes
    return bytes <= 0 || heldBytes <= heldBytesMax || held <= shareBytes
  }

  // MARK: The end

  /// Everybody gets what was asked for, and goes.
  func dismiss() {
    isDismissed = true
    for handler in all { handler.dismiss() }
    endIfAllGone()
  }

  func cutOff() { for handler in all { handler.cutOff() } }

  private func endIfAllGone() {
    if isDismissed, handlers.isEmpty { areOver() }
  }

  /// Nobody is there any more; from any thread.
  func areOver() {
    let waiting = end.withLock { end in
      end.isOver = true
      defer { end.waiting = [] }
      return end.waiting
    }
    for continuation in waiting { continuation.resume() }
  }

  /// Waits until everybody was dismissed, and has gone; from any thread.
  func allGone() async {
    await withCheckedContinuation { continuation in
      let isOver = end.withLock { end in
        if !end.isOver { end.waiting.append(continuation) }
        return end.isOver
      }
      if isOver { continuation.resume() }
    }
  }
}
