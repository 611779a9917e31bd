import LogIO

/// Processes values in order on another thread, while the caller produces the next ones.
///
/// It holds two chunks of about 1 MiB, and processes nothing after an error. One thread at a time
/// may call it, and must end with `wait` or `finish` before it uses what `process` has captured.
package final class PipelineStage<Value: Sendable>: @unchecked Sendable {
  private static var chunkBytes: Int { 1 << 20 }

  private let usesThread: Bool
  private var thread: BlockingThread?
  private let process: (Value) throws -> Void
  private var chunk: (values: [Value], bytes: Int) = ([], 0)
  private var result = Result<Void, any Error>.success(())

  package init(usesThread: Bool, process: @escaping (Value) throws -> Void) {
    (self.usesThread, self.process) = (usesThread, process)
  }

  /// Queues a value that takes `bytes` of memory. Throws the error of an earlier value.
  package func send(_ value: Value, bytes: Int) throws {
    chunk.values.append(value)
    chunk.bytes += bytes
    if chunk.bytes >= Self.chunkBytes { try flush() }
    // Do not keep a huge value in each stage.
    if bytes > 8 * Self.chunkBytes { wait() }
  }

  /// Processes the remaining values, and throws the first error.
  package func finish() throws {
    try flush()
    wait()
    try result.get()
  }

  /// Blocks until the thread is idle.
  package func wait() { thread.take()?.join() }

  private func flush() throws {
    wait()
    try result.get()
    let values = exchange(&chunk, with: ([], 0)).values
    let work: @Sendable () -> Void = { self.result = Result { try values.forEach(self.process) } }
    // At the limit of threads, the caller does the work.
    thread = usesThread ? try? BlockingThread(work) : nil
    if thread == nil { work() }
  }
}
