// The concurrency tests in this file run many iterations on real threads to provoke races. They do
// not use timed sleeps to order events. A lost wake-up makes a test hang.

import LogIO
import LogStorage
import Synchronization
import Testing

/// A value protected only by the primitive under test, so that Thread Sanitizer detects missing
/// memory ordering.
private final class UnsynchronizedBox: @unchecked Sendable {
  var value = 0
}

private final class AtomicCounter: Sendable {
  private let storage = Atomic(0)

  var value: Int { storage.load(ordering: .acquiring) }

  /// Increments the counter and returns the new value.
  @discardableResult
  func increment() -> Int { storage.add(1, ordering: .acquiringAndReleasing).newValue }
}

/// Runs each closure on its own thread and waits for all of them without blocking the cooperative
/// thread pool.
private func runOnThreads(_ bodies: [@Sendable () -> Void]) async {
  let done = AtomicCounter()
  await withCheckedContinuation { continuation in
    for body in bodies {
      let isStarted = BlockingThread.start {
        body()
        if done.increment() == bodies.count { continuation.resume() }
      }
      precondition(isStarted, "cannot start a thread")
    }
  }
}

@Suite struct BargingMutexTests {
  @Test func lockProvidesMutualExclusion() async {
    // `up == -down` holds except in the middle of the critical section.
    let mutex = BargingMutex((up: 0, down: 0))
    let torn = AtomicCounter()
    let (threads, rounds) = (4, 100_000)
    let body: @Sendable () -> Void = {
      for _ in 0..<rounds {
        mutex.withLock { value in
          if value.up != -value.down { torn.increment() }
          value.up += 1
          value.down -= 1
        }
      }
    }
    await runOnThreads(Array(repeating: body, count: threads))
    let (up, down) = mutex.withLock { ($0.up, $0.down) }
    #expect(up == threads * rounds && down == -up)
    #expect(torn.value == 0)
  }

  private struct TestError: Error {}

  @Test func throwingReleasesLock() {
    let mutex = BargingMutex(1)
    #expect(throws: TestError.self) {
      try mutex.withLock { value in
        value = 2
        throw TestError()
      }
    }
    #expect(mutex.withLock { $0 } == 2)
  }

  @Test func deinitReleasesProtectedValue() {
    weak var value: UnsynchronizedBox?
    do {
      let box = UnsynchronizedBox()
      value = box
      let mutex = BargingMutex(box)
      mutex.withLock { $0.value = 1 }
      #expect(value?.value == 1)
    }
    #expect(value == nil)
  }
}

@Suite struct ParkerTests {
  /// Two threads take turns waking each other. Each `wake` must make exactly one `park` call
  /// return, whether the other thread is still running, about to sleep or already asleep.
  @Test(arguments: [nil, Duration.seconds(1 << 20)])
  func wakeUpsAreNeverLost(timeout: Duration?) async {
    let (ping, pong, turn, violations) = (Parker(), Parker(), UnsynchronizedBox(), AtomicCounter())
    let rounds = 100_000
    await runOnThreads([
      {
        for i in 0..<rounds {
          if turn.value != 2 * i { violations.increment() }
          turn.value += 1
          ping.wake()
          pong.park(timeout: timeout)
        }
      },
      {
        for i in 0..<rounds {
          ping.park(timeout: timeout)
          if turn.value != 2 * i + 1 { violations.increment() }
          turn.value += 1
          pong.wake()
        }
      },
    ])
    #expect(turn.value == 2 * rounds)
    #expect(violations.value == 0)
  }

  /// Three producers increment a counter and wake the consumer after each increment. The consumer
  /// must see the final count, even if several wake-ups are merged into one. Otherwise the test
  /// hangs.
  @Test func parkedThreadSeesWritesOfAllWakers() async {
    let (parker, produced) = (Parker(), AtomicCounter())
    let (threads, rounds) = (3, 50_000)
    let producer: @Sendable () -> Void = {
      for _ in 0..<rounds {
        produced.increment()
        parker.wake()
      }
    }
    let consumer: @Sendable () -> Void = {
      while produced.value < threads * rounds { parker.park() }
    }
    await runOnThreads(Array(repeating: producer, count: threads) + [consumer])
    #expect(produced.value == threads * rounds)
  }

  /// `park` returns immediately if the timeout is zero or negative, and the parker remains usable.
  @Test func parkReturnsOnZeroOrNegativeTimeout() async {
    let parker = Parker()
    await runOnThreads([
      {
        parker.park(timeout: .zero)
        parker.park(timeout: .nanoseconds(-1))
        parker.wake()
        parker.park()
      }
    ])
  }
}

@Suite struct LatchTests {
  @Test(arguments: [Latch.Reason.done, .recheck])
  func openLatchReleasesCurrentAndFutureWaiters(_ reason: Latch.Reason) async {
    let (latch, released) = (Latch(), AtomicCounter())
    let body: @Sendable () -> Void = { if latch.wait() == reason { released.increment() } }
    await runOnThreads(Array(repeating: body, count: 4) + [{ latch.open(reason) }])
    #expect(released.value == 4)
    // Later waiters return immediately.
    #expect(latch.wait() == reason)
    #expect(latch.wait() == reason)
  }

  /// Two threads take turns opening latches for each other, while two more threads wait on every
  /// latch. Writes made before `open` must be visible after `wait`.
  @Test func openWakesAllWaitersAndPublishesWrites() async {
    let rounds = 50_000
    let ping = (0..<rounds).map { _ in Latch() }
    let pong = (0..<rounds).map { _ in Latch() }
    let (turn, violations) = (UnsynchronizedBox(), AtomicCounter())
    let watcher: @Sendable () -> Void = {
      for (ping, pong) in zip(ping, pong) {
        if ping.wait() != .done { violations.increment() }
        if pong.wait() != .recheck { violations.increment() }
      }
    }
    await runOnThreads([
      {
        for i in 0..<rounds {
          if turn.value != 2 * i { violations.increment() }
          turn.value += 1
          ping[i].open(.done)
          if pong[i].wait() != .recheck { violations.increment() }
        }
      },
      {
        for i in 0..<rounds {
          if ping[i].wait() != .done { violations.increment() }
          if turn.value != 2 * i + 1 { violations.increment() }
          turn.value += 1
          pong[i].open(.recheck)
        }
      },
      watcher, watcher,
    ])
    #expect(turn.value == 2 * rounds)
    #expect(violations.value == 0)
  }
}

@Suite struct LatchQueueTests {
  @Test func ticketsShareLatchUntilBatchEnds() {
    var queue = LatchQueue()
    #expect(queue.isEmpty)
    let first = queue.join(1)
    #expect(queue.join(2) === first)
    queue.endBatch()
    let second = queue.join(3)
    #expect(second !== first)
    #expect(queue.join(4) === second)
    // A latch is removed only when all of its tickets have completed.
    #expect(queue.removeCompleted(through: 1).latches.isEmpty)
    let done = queue.removeCompleted(through: 3)
    #expect(done.latches.map(ObjectIdentifier.init) == [ObjectIdentifier(first)])
    #expect(done.waiting == 2)
    // New tickets join the second latch until its batch ends.
    #expect(queue.join(5) === second)
    #expect(queue.removeCompleted(through: 4).latches.isEmpty)
    let rest = queue.removeCompleted(through: 9)
    #expect(rest.latches.map(ObjectIdentifier.init) == [ObjectIdentifier(second)])
    #expect(rest.waiting == 3)
    #expect(queue.isEmpty)
    #expect(queue.join(6) !== second)
  }

  @Test func removeAllReturnsEveryLatchInOrder() {
    var queue = LatchQueue()
    var latches: [ObjectIdentifier] = []
    for ticket in Ticket(1)...5 {
      latches.append(ObjectIdentifier(queue.join(ticket)))
      queue.endBatch()
    }
    #expect(queue.removeAll().map(ObjectIdentifier.init) == latches)
    #expect(queue.isEmpty)
    #expect(queue.removeCompleted(through: .max).latches.isEmpty)
  }
}

@Suite struct GroupCommitDelayTests {
  @Test func singleAppenderIsNotDelayed() {
    var delay = GroupCommitDelay()
    let arrivals = Atomic(0)
    for count in [0, 1, 0, 1] { delay.wait(for: count, atMost: .zero, since: 0, arrivals) }
    #expect(delay.backoff.remainingRounds == 0)
  }

  /// The writer delays a batch to wait for more appenders. If that wait times out, the writer does
  /// not wait for the next batch's appenders. The number of skipped waits doubles with each
  /// consecutive timeout, up to 64. A successful wait resets this backoff.
  @Test func delayBacksOffExponentiallyAfterTimeouts() {
    var delay = GroupCommitDelay()
    let arrivals = Atomic(7)
    func wait(since start: Int) { delay.wait(for: 2, atMost: .zero, since: start, arrivals) }
    for pause in [1, 2, 4, 8, 16, 32, 64, 64] {
      wait(since: 6)
      #expect(delay.backoff.remainingRounds == pause)
      for remaining in (0..<pause).reversed() {
        // Both appenders have arrived, so this wait would succeed. It is skipped, however, and
        // therefore does not reset the backoff.
        wait(since: 5)
        #expect(delay.backoff.remainingRounds == remaining)
      }
    }
    wait(since: 5)
    #expect(delay.backoff.remainingRounds == 0)
    wait(since: 6)
    #expect(delay.backoff.remainingRounds == 1)
  }
}

/// The state shared by the appenders and the writer of a log that performs no I/O.
private struct SharedLogState {
  var latchQueue = LatchQueue()
  /// The last ticket issued.
  var last: Ticket = 0
  /// The last ticket that finished, whether it succeeded or failed.
  var written: Ticket = 0
  /// The last ticket that failed.
  var failed: Ticket = 0
}

/// Tests `BargingMutex`, `Parker` and `LatchQueue` together.
///
/// Each appender takes a ticket and waits on its latch. The writer completes tickets in batches,
/// fails every 16th batch, and opens the latches.
@Suite struct AppenderWakeUpTests {
  @Test func everyAppenderWakesOnlyAfterItsTicketFinishes() async {
    let state = BargingMutex(SharedLogState())
    let (parker, finished, earlyWakeUps, failures) = (
      Parker(), AtomicCounter(), AtomicCounter(), AtomicCounter()
    )
    let (threads, rounds) = (4, 30_000)
    let appender: @Sendable () -> Void = {
      for _ in 0..<rounds {
        let (ticket, latch) = state.withLock { state in
          state.last += 1
          return (state.last, state.latchQueue.join(state.last))
        }
        parker.wake()
        switch latch.wait() {
        case .done: if state.withLock({ $0.written }) < ticket { earlyWakeUps.increment() }
        case .recheck:
          failures.increment()
          if state.withLock({ $0.failed }) < ticket { earlyWakeUps.increment() }
        }
      }
      finished.increment()
      parker.wake()
    }
    let writer: @Sendable () -> Void = {
      var jobs = 0
      while finished.value < threads {
        // Appenders that join after this point wait for the next job.
        let job = state.withLock { state -> Ticket? in
          guard state.last > state.written else { return nil }
          state.latchQueue.endBatch()
          return state.last
        }
        guard let job else {
          parker.park()
          continue
        }
        jobs += 1
        let fails = jobs % 16 == 0
        let latches = state.withLock { state in
          state.written = fails ? state.last : job
          guard fails else { return state.latchQueue.removeCompleted(through: job).latches }
          state.failed = state.last
          return state.latchQueue.removeAll()
        }
        for latch in latches { latch.open(fails ? .recheck : .done) }
      }
    }
    await runOnThreads(Array(repeating: appender, count: threads) + [writer])
    #expect(earlyWakeUps.value == 0)
    #expect(failures.value > 0)
    let (last, isEmpty) = state.withLock { ($0.last, $0.latchQueue.isEmpty) }
    #expect(last == Ticket(threads * rounds) && isEmpty)
  }
}
