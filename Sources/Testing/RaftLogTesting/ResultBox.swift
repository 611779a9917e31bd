import Synchronization

/// A thread-safe container for a result that is set once and polled.
final class ResultBox<Value: Sendable, Failure: Error>: Sendable {
  private let state = Mutex<Result<Value, Failure>?>(nil)

  /// Stores the result. Only the first call has an effect.
  func complete(_ result: Result<Value, Failure>) {
    state.withLock { state in
      if state == nil { state = result }
    }
  }

  var result: Result<Value, Failure>? { state.withLock { $0 } }
}
