import DequeModule

/// Shares the state machine's lane between the reads that are ready and the entries to apply.
///
/// Each read may be short, but clients control their number. Once reads have used a slice of time, the
/// next ones therefore wait behind the lane's other work. A later state only makes a read fresher.
///
/// Invariants:
/// - Reads are served in the order in which they became ready.
/// - After `attach`, all state is confined to the state machine's lane.
final class ReadQueue: @unchecked Sendable {
  typealias Serve = @Sendable (AnyReadWaiter) -> Void

  /// Without a host, every read is served at once.
  private var host: (any NodeHost)?
  private var slice = Duration.zero
  /// The time that reads have taken since the last pause.
  private var spent = Duration.zero
  private var isPaused = false
  private var waiting = Deque<AnyReadWaiter>()

  /// Call this before the first read.
  func attach(to host: any NodeHost, slice: Duration) { (self.host, self.slice) = (host, slice) }

  func add(_ readers: [AnyReadWaiter], serve: @escaping Serve) {
    guard let host else { return readers.forEach(serve) }
    waiting.append(contentsOf: readers)
    if !isPaused { run(on: host, serve) }
  }

  private func run(on host: any NodeHost, _ serve: @escaping Serve) {
    let start = host.now - spent
    while let reader = waiting.popFirst() {
      serve(reader)
      spent = host.now - start
      guard spent >= slice else { continue }
      (spent, isPaused) = (.zero, true)
      let isScheduled = host.execute(on: .stateMachine) { [self] in
        isPaused = false
        run(on: host, serve)
      }
      if !isScheduled { shutdown() }
      return
    }
  }

  /// Fails the waiting reads, and releases the host.
  func shutdown() {
    host = nil
    for reader in exchange(&waiting, with: []) { reader.fail(.stopped) }
  }
}
