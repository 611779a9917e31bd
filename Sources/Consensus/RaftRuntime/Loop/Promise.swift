package import LogFormat
import Synchronization

/// A result that any thread can provide and any number of tasks can await.
///
/// Only the first completion has an effect. All current and future waiters receive that result.
package final class Promise<Value: Sendable, Failure: Error>: Sendable {
  package typealias Outcome = Result<Value, Failure>

  @safe private struct Waiter {
    /// Identifies the waiter for cancellation. It is 0 if the wait cannot be cancelled.
    var id: UInt64
    /// Resumed with nil on cancellation.
    ///
    /// Unlike a checked continuation, an unsafe continuation needs no allocation. It is resumed
    /// exactly once, by the thread that removes the waiter from the list.
    var continuation: UnsafeContinuation<Outcome?, Never>
  }

  private struct State {
    var outcome: Outcome?
    /// Most promises have one waiter, which is stored without an allocation.
    var firstWaiter: Waiter?
    var otherWaiters: [Waiter] = []
    var lastWaiterID: UInt64 = 0
  }

  private let state = Mutex(State())
  private let onCompletion: (@Sendable (Outcome) -> Void)?

  package init() { onCompletion = nil }

  /// Creates a promise that calls `onCompletion` on the thread that completes it.
  init(onCompletion: @escaping @Sendable (Outcome) -> Void) { self.onCompletion = onCompletion }

  package func succeed(_ value: Value) { complete(.success(value)) }
  package func fail(_ error: Failure) { complete(.failure(error)) }

  package func complete(_ outcome: Outcome) {
    let waiters = state.withLock { state -> (first: Waiter?, others: [Waiter])? in
      guard state.outcome == nil else { return nil }
      state.outcome = outcome
      return (state.firstWaiter.take(), exchange(&state.otherWaiters, with: []))
    }
    guard let waiters else { return }
    unsafe waiters.first?.continuation.resume(returning: outcome)
    for waiter in waiters.others { unsafe waiter.continuation.resume(returning: outcome) }
    onCompletion?(outcome)
  }

  /// Waits for the result, ignoring cancellation.
  package func result() async -> Outcome {
    guard let outcome = await wait(as: 0) else {
      preconditionFailure("a non-cancellable wait was cancelled")
    }
    return outcome
  }

  /// Waits for the result, or returns nil if the task is cancelled. Other waiters are not affected.
  package func resultUnlessCancelled() async -> Outcome? {
    let id = state.withLock { state in
      state.lastWaiterID += 1
      return state.lastWaiterID
    }
    return await withTaskCancellationHandler {
      await wait(as: id)
    } onCancel: {
      cancelWaiter(id)
    }
  }

  /// Waits for the result, for cancellation, or until `timeout` has passed on the real clock.
  package func wait(atMost timeout: Duration) async {
    await withTaskGroup { group in
      group.addTask { [self] in _ = await resultUnlessCancelled() }
      group.addTask { try? await Task.sleep(for: timeout) }
      await group.next()
      group.cancelAll()
    }
  }

  private func wait(as id: UInt64) async -> Outcome? {
    await unsafe withUnsafeContinuation { continuation in
      let outcome = state.withLock { state in
        if state.outcome == nil {
          let waiter = unsafe Waiter(id: id, continuation: continuation)
          if state.firstWaiter == nil {
            state.firstWaiter = waiter
          } else {
            state.otherWaiters.append(waiter)
          }
        }
        return state.outcome
      }
      if let outcome { return unsafe continuation.resume(returning: outcome) }
      // The cancellation handler may have run before the waiter was added to the list.
      if id > 0, Task.isCancelled { cancelWaiter(id) }
    }
  }

  private func cancelWaiter(_ id: UInt64) {
    let waiter = state.withLock { state in
      if state.firstWaiter?.id == id { return state.firstWaiter.take() }
      return state.otherWaiters.firstIndex { $0.id == id }.map { state.otherWaiters.remove(at: $0) }
    }
    unsafe waiter?.continuation.resume(returning: nil)
  }

  /// The result, or nil while the promise is pending.
  package var currentResult: Outcome? { state.withLock(\.outcome) }

  var isPending: Bool { currentResult == nil }
}

/// The pending result of a request to a node.
typealias Reply<Value: Sendable> = Promise<Value, ReplicatedLogError>

extension Promise where Failure == ReplicatedLogError {
  /// Passes a new promise to `request` and waits for its result.
  package static func awaiting(_ request: (Promise) -> Void) async throws(ReplicatedLogError)
    -> Value
  {
    let reply = Reply<Value>()
    request(reply)
    return try await reply.value()
  }

  /// Waits for the result. Cancelling the task fails the promise with `cancelled`.
  package func value() async throws(ReplicatedLogError) -> Value {
    let outcome = await withTaskCancellationHandler {
      await result()
    } onCancel: {
      fail(.cancelled)
    }
    return try outcome.get()
  }
}

// This extension names concrete types so that the compiler specializes its method in this module.
// With a generic method, appends from other modules would run unspecialized code.
extension Promise<LogPosition, ReplicatedLogError> {
  /// Waits for the result. If the task is cancelled, throws `cancelled` but leaves the promise
  /// pending, so other waiters are not affected.
  package func sharedValue() async throws(ReplicatedLogError) -> LogPosition {
    guard let outcome = await resultUnlessCancelled() else { throw .cancelled }
    return try outcome.get()
  }
}
