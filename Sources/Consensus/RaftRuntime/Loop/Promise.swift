package import LogFormat
import Synchronization

/// A result that any thread can provide and any number of tasks can await.
///
/// Only the first completion has an effect. All current and future waiters receive that result.
package final class Promise<Value: Sendable, Failure: Error>: Sendable {
  package typealias Answer = Result<Value, Failure>

  @safe private struct Waiter {
    /// Identifies the waiter for cancellation. It is 0 if the wait cannot be cancelled.
    var number: UInt64
    /// Receives nil on cancellation. Only the thread that removes the waiter from the list resumes
    /// it, so it is resumed exactly once. A checked continuation would add an allocation per entry.
    var task: UnsafeContinuation<Answer?, Never>
  }

  private struct State {
    var answer: Answer?
    var waiting: [Waiter] = []
    var lastNumber: UInt64 = 0
  }

  private let state = Mutex(State())

  package init() {}

  func succeed(_ value: Value) { complete(.success(value)) }
  func fail(_ error: Failure) { complete(.failure(error)) }

  package func complete(_ outcome: Answer) {
    let waiters = state.withLock { state -> [Waiter] in
      guard state.answer == nil else { return [] }
      state.answer = outcome
      defer { state.waiting = [] }
      return state.waiting
    }
    for waiter in waiters { unsafe waiter.task.resume(returning: outcome) }
  }

  /// Waits for the result, ignoring cancellation.
  package func result() async -> Answer {
    guard let outcome = await wait(as: 0) else {
      preconditionFailure("a non-cancellable wait was cancelled")
    }
    return outcome
  }

  /// Waits for the result, or returns nil if the task is cancelled. Other waiters are not affected.
  func takeUnlessCancelled() async -> Answer? {
    let id = state.withLock { state in
      state.lastNumber += 1
      return state.lastNumber
    }
    return await withTaskCancellationHandler {
      await wait(as: id)
    } onCancel: {
      leave(id)
    }
  }

  private func wait(as id: UInt64) async -> Answer? {
    await unsafe withUnsafeContinuation { continuation in
      let outcome = state.withLock { state in
        if state.answer == nil { unsafe state.waiting.append(Waiter(number: id, task: continuation)) }
        return state.answer
      }
      if let outcome { return unsafe continuation.resume(returning: outcome) }
      // The cancellation handler may have run before the waiter was added to the list.
      if id > 0, Task.isCancelled { leave(id) }
    }
  }

  private func leave(_ id: UInt64) {
    let waiter = state.withLock { state in
      state.waiting.firstIndex { $0.number == id }.map { state.waiting.remove(at: $0) }
    }
    unsafe waiter?.task.resume(returning: nil)
  }

  /// The result, or nil while the promise is pending.
  package var answer: Answer? { state.withLock(\.answer) }

  var isOpen: Bool { answer == nil }
}

/// The pending result of a request to a node.
typealias Reply<Value: Sendable> = Promise<Value, ReplicatedLogError>

extension Promise where Failure == ReplicatedLogError {
  /// Passes a new promise to `request` and waits for its result.
  package static func to(_ request: (Promise) -> Void) async throws(ReplicatedLogError) -> Value {
    let reply = Reply<Value>()
    request(reply)
    return try await reply.value()
  }

  /// Waits for the result. Cancelling the task fails the promise with `cancelled`.
  func value() async throws(ReplicatedLogError) -> Value {
    let outcome = await withTaskCancellationHandler {
      await result()
    } onCancel: {
      fail(.cancelled)
    }
    return try outcome.get()
  }
}

// Concrete types let the compiler specialize the append path for callers in other modules.
extension Promise<LogPosition, ReplicatedLogError> {
  /// Waits for the result. Cancelling the task does not affect other waiters.
  package func sharedValue() async throws(ReplicatedLogError) -> LogPosition {
    guard let outcome = await takeUnlessCancelled() else { throw .cancelled }
    return try outcome.get()
  }
}
