import DequeModule

/// Delays any number of requests with one timer, and resumes them in the turns of the event loop.
///
/// The requests are resumed in *rounds*. The pause before a round grows with their number, so that
/// requests that keep waiting use only a part of the loop's time.
///
/// Invariants:
/// - Each request is resumed exactly once and in order, at the latest in `shutdown`.
/// - All state is confined to the event loop.
final class RetryQueue: @unchecked Sendable {
  /// The estimated time of the work that a resumed request causes outside of its turn.
  private static let requestTime = Duration.microseconds(10)
  /// Without a limit, a steady flow of new requests could postpone a round forever.
  private static let pauseMax = Duration.milliseconds(500)

  private let host: any NodeHost
  private let interval: Duration
  private let pausePerRequest: Duration
  private var requests = Deque<() -> Void>()
  /// Whether a round is scheduled or running.
  private var isActive = false
  private var isWoken = false
  private var isShutDown = false

  /// Creates a queue whose pauses are multiples of `interval`.
  init(on host: any NodeHost, interval: Duration, pausePerRequest: Duration = .zero) {
    (self.host, self.interval, self.pausePerRequest) = (host, interval, pausePerRequest)
  }

  func add(_ resume: @escaping () -> Void) {
    // Timers may no longer fire after a shutdown.
    guard !isShutDown else { return resume() }
    requests.append(resume)
    if !exchange(&isActive, with: true) { pause(since: host.now) }
  }

  /// Shortens the pause to one interval, because the requests may succeed now.
  func wake() { isWoken = true }

  var isEmpty: Bool { requests.isEmpty }

  func shutdown() {
    isShutDown = true
    while let resume = requests.popFirst() { resume() }
  }

  private func pause(since start: Duration) {
    host.execute(at: host.now + interval) { [self] in
      let count = requests.count
      let end = start + min(pausePerRequest * count, Self.pauseMax)
      guard exchange(&isWoken, with: false) || host.now >= end else { return pause(since: start) }
      // The host must not retain itself through a turn that its shutdown abandons.
      host.turns.run(in: .waiting) { [weak self] in self?.resume(count) }
    }
  }

  /// Resumes the `count` requests that remain of a round.
  private func resume(_ count: Int) {
    for remaining in (0..<count).reversed() {
      host.turns.charge(Self.requestTime)
      requests.popFirst()?()
      if remaining > 0, host.turns.isTurnOver {
        return host.turns.enqueue(in: .waiting) { [weak self] in self?.resume(remaining) }
      }
    }
    isActive = !requests.isEmpty
    if isActive { pause(since: host.now) }
  }
}
