import Dispatch
import LogIO
import Synchronization
package import SystemPackage

/// Runs `body` on `count` new threads and joins them. Each call receives its zero-based thread
/// number.
package func runThreads(_ count: Int, _ body: @escaping @Sendable (Int) -> Void) throws(Errno) {
  var threads: [BlockingThread] = []
  var failure: Errno?
  for number in 0..<count where failure == nil {
    do {
      threads.append(try BlockingThread { body(number) })
    } catch {
      failure = error
    }
  }
  for thread in threads { thread.join() }
  if let failure { throw failure }
}

/// Runs `body` in a task and blocks until it completes. Do not call this from the cooperative
/// thread pool, where it can deadlock.
package func blocking<T: Sendable, E: Error>(
  _ body: @escaping @Sendable () async throws(E) -> T
) throws(E) -> T {
  let box = ResultBox<T, E>()
  Task.detached {
    let result: Result<T, E>
    do throws(E) {
      result = .success(try await body())
    } catch {
      result = .failure(error)
    }
    box.value.withLock { $0 = result }
    box.completion.signal()
  }
  box.completion.wait()
  return try box.value.withLock { $0 }!.get()
}

private final class ResultBox<T: Sendable, E: Error>: Sendable {
  let value = Mutex<Result<T, E>?>(nil)
  let completion = DispatchSemaphore(value: 0)
}
