/// Runs `body` and cancels it if `shouldCancel`, which runs concurrently, returns `true`.
///
/// Only a child task can be cancelled independently of the caller. Neither `body` nor its result
/// need to be `Sendable`, because the child runs on the caller's actor while the caller is
/// suspended.
func cancellable<Value>(
  _ body: () async throws -> Value, isolation: isolated (any Actor)? = #isolation,
  when shouldCancel: @escaping @Sendable () async -> Bool
) async -> Result<Value, any Error> {
  let operation = ScopedOperation<Value>()
  await withoutActuallyEscaping(body) { body in
    nonisolated(unsafe) let body = body
    operation.body = unsafe body
    await withTaskGroup(of: Bool.self) { group in
      group.addTask {
        await operation.run(on: isolation)
        return true
      }
      group.addTask { await shouldCancel() }
      if await group.next() == true { group.cancelAll() }
    }
    operation.body = nil
  }
  return operation.result
}

private final class ScopedOperation<Value>: @unchecked Sendable {
  var body: (() async throws -> Value)?
  var result = Result<Value, any Error>.failure(CancellationError())

  func run(on isolation: isolated (any Actor)?) async {
    guard let body else { return }
    do { result = .success(try await body()) } catch { result = .failure(error) }
  }
}
