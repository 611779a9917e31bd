// Promise: an answer that tasks wait for, and somebody gives on another thread.
//
// What must always hold: the first answer stays, and whoever waits, or comes to do so, goes on with it.

package import LogFormat
import Synchronization

package final class Promise<Value: Sendable, Failure: Error>: Sendable {
  package typealias Answer = Result<Value, Failure>

  @safe private struct Waiter {
    var number: UInt64
    /// Is given nil where it waits no longer. Whoever takes the waiter out of the list, and nobody else, lets it go on: that
    /// is once. A checked continuation would be an object more for each entry.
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

  package func complete(_ answer: Answer) {
    let waiting = state.withLock { state -> [Waiter] in
      guard state.answer == nil else { return [] }
      state.answer = answer
      defer { state.waiting = [] }
      return state.waiting
    }
    for waiter in waiting { unsafe waiter.task.resume(returning: answer) }
  }

  /// Waits for the answer.
  package func result() async -> Answer {
    guard let answer = await wait(as: 0) else { preconditionFailure("nobody ends this wait") }
    return answer
  }

  /// Waits for the answer; nil if the task is cancelled before: others wait on.
  func takeUnlessCancelled() async -> Answer? {
    let number = state.withLock { state in
      state.lastNumber += 1
      return state.lastNumber
    }
    return await withTaskCancellationHandler {
      await wait(as: number)
    } onCancel: {
      leave(number)
    }
  }

  private func wait(as number: UInt64) async -> Answer? {
    await unsafe withUnsafeContinuation { task in
      let answer = state.withLock { state in
        if state.answer == nil { unsafe state.waiting.append(Waiter(number: number, task: task)) }
        return state.answer
      }
      if let answer { return unsafe task.resume(returning: answer) }
      // It may have been cancelled before it was in the list.
      if number > 0, Task.isCancelled { leave(number) }
    }
  }

  private func leave(_ number: UInt64) {
    let waiter = state.withLock { state in
      state.waiting.firstIndex { $0.number == number }.map { state.waiting.remove(at: $0) }
    }
    unsafe waiter?.task.resume(returning: nil)
  }

  /// Nil as long as there is none.
  package var answer: Answer? { state.withLock(\.answer) }

  /// False once there is an answer: nobody needs another.
  var isOpen: Bool { answer == nil }
}

/// What a task asks of a node.
typealias Reply<Value: Sendable> = Promise<Value, ReplicatedLogError>

extension Promise where Failure == ReplicatedLogError {
  /// Has `ask` ask for something, and waits for what becomes of it.
  package static func to(_ ask: (Promise) -> Void) async throws(ReplicatedLogError) -> Value {
    let reply = Reply<Value>()
    ask(reply)
    return try await reply.value()
  }

  /// Waits for what becomes of it. A task that is cancelled goes on at once.
  func value() async throws(ReplicatedLogError) -> Value {
    let answer = await withTaskCancellationHandler {
      await result()
    } onCancel: {
      fail(.cancelled)
    }
    return try answer.get()
  }
}

// Concrete types let the compiler specialize the append path for callers in other modules.
extension Promise<LogPosition, ReplicatedLogError> {
  /// Waits for the result. Cancelling the task does not affect other waiters.
  package func sharedValue() async throws(ReplicatedLogError) -> LogPosition {
    guard let answer = await takeUnlessCancelled() else { throw .cancelled }
    return try answer.get()
  }
}
