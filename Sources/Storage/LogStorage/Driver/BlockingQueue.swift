import Dispatch

/// Runs blocking operations one at a time, outside Swift's cooperative thread pool.
struct BlockingQueue {
  private let queue = DispatchQueue(label: "raftlog.storage")

  /// Runs `body` after all earlier operations, even if the task is cancelled.
  func run<Value: Sendable>(
    _ body: @escaping @Sendable () throws(LogError) -> Value
  ) async throws(LogError) -> Value {
    let result: Result<Value, LogError> = await withCheckedContinuation { continuation in
      queue.async { continuation.resume(returning: Result(catching: body)) }
    }
    return try result.get()
  }
}
