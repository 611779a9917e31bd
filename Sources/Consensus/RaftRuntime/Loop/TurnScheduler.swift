import DequeModule

/// Shares the event loop between the node and the connections of all ports.
///
/// Work for a connection runs in short *turns*. Once the turns have used a slice of time, the next
/// ones wait, and the loop runs the node's timers and polls its sockets. The node's delay therefore
/// depends on the longest turn, but not on the number of connections or the amount of their input.
///
/// Anything whose number clients control must run in a turn. Outside of turns, the loop may only
/// queue such work. Requests wait in a `RetryQueue` instead of setting a timer each.
///
/// Invariants:
/// - The queues alternate, so a flood on one port does not delay another.
/// - The turns of one queue run in order.
/// - All state is confined to the event loop.
package final class TurnScheduler: @unchecked Sendable {
  package enum Queue: Int, CaseIterable, Sendable {
    /// Peers that are, or have been, members of the cluster.
    case members
    case otherPeers
    case clients
    /// Requests that a `RetryQueue` resumes.
    case waiting
    /// Clients whose TLS handshake has not finished. Each can take a millisecond.
    case handshakes
    /// Commands that visit all clients.
    case administration
    case http
  }

  private unowned let host: any NodeHost
  private let runAfterPoll: (@escaping @Sendable () -> Void) -> Bool
  private var queues = Queue.allCases.map { _ in Deque<() -> Void>() }
  private var lastQueue = 0
  /// The time that turns have taken since the last pause.
  private var spent = Duration.zero
  /// The start of the current turn, or nil between turns.
  private var turnStart: Duration?
  /// Whether `runQueuedTurns` is scheduled or running.
  private var isScheduled = false
  /// The input of all `ReadPacer`s that waits for a turn.
  package var heldBytes = 0

  private static let turn = Duration.microseconds(500)
  private static let slice = Duration.milliseconds(2)
  /// The wait after a slice if the host cannot report a poll, as in the simulator.
  private static let pause = Duration.microseconds(50)

  /// Creates a scheduler that must not be used after `host` has been released.
  /// `runAfterPoll` runs work once the loop has polled its sockets, or returns false.
  package init(
    on host: any NodeHost,
    runAfterPoll: @escaping (@escaping @Sendable () -> Void) -> Bool = { _ in false }
  ) {
    self.host = host
    self.runAfterPoll = runAfterPoll
  }

  /// Whether the current turn should end, and queue the rest of its work.
  package var isTurnOver: Bool { turnStart.map { host.now - $0 >= Self.turn } ?? true }

  /// Runs `work` in a new turn, or as part of the current one.
  ///
  /// - Parameters:
  ///   - isUrgent: Whether a new turn starts even if other turns are waiting.
  ///   - work: The work, which should check `isTurnOver` if it can take long.
  /// - Returns: False if the work did not run. The caller must then `enqueue` it.
  package func runNow(isUrgent: Bool = false, _ work: () -> Void) -> Bool {
    guard turnStart == nil else {
      if isTurnOver { return false }
      work()
      return true
    }
    guard isUrgent || !isScheduled else { return false }
    runTurn(work)
    if spent >= Self.slice { schedule() }
    return true
  }

  /// Runs `work` now if `runNow` allows it, and otherwise in a later turn.
  package func run(in queue: Queue, _ work: @escaping () -> Void) {
    if !runNow(work) { enqueue(in: queue, work) }
  }

  /// Runs `work` in a later turn. With `isFirst`, it runs before the other turns of its queue.
  package func enqueue(in queue: Queue, isFirst: Bool = false, _ work: @escaping () -> Void) {
    if isFirst { queues[queue.rawValue].prepend(work) } else { queues[queue.rawValue].append(work) }
    schedule()
  }

  /// Adds to the current turn the estimated time of work that it causes outside of any turn.
  package func charge(_ time: Duration) { turnStart? -= time }

  /// Drops the waiting turns once the loop has ended, because they retain the host.
  package func discardTurns() { queues = queues.map { _ in [] } }

  private func runTurn(_ work: () -> Void) {
    turnStart = host.now
    work()
    spent += host.now - turnStart.take()!
  }

  private func schedule() {
    guard !exchange(&isScheduled, with: true) else { return }
    guard spent >= Self.slice else {
      host.execute { [self] in runQueuedTurns() }
      return
    }
    let startSlice: @Sendable () -> Void = { [self] in
      spent = .zero
      runQueuedTurns()
    }
    if !runAfterPoll(startSlice) { host.execute(at: host.now + Self.pause, startSlice) }
  }

  private func runQueuedTurns() {
    while spent < Self.slice, queues.contains(where: { !$0.isEmpty }) {
      lastQueue = (lastQueue + 1) % queues.count
      // The turn includes releasing the work, which may be the last owner of a large reply.
      if !queues[lastQueue].isEmpty { runTurn { queues[lastQueue].popFirst()?() } }
    }
    isScheduled = false
    if spent >= Self.slice { schedule() }
  }
}
