import LogFormat
import LogStorage
import RaftLogToolSupport

/// Waits for enqueued entries to become durable, in order, and optionally prints their indices.
///
/// An entry is never acknowledged or counted before it is durable. If writing to the log or
/// printing an index fails, the acknowledger stops the reading of standard input.
struct Acknowledger {
  /// The number and total size of the entries that became durable, and any errors.
  struct Summary: Sendable {
    var entries = 0
    var bytes = 0
    /// The error that prevented further entries from becoming durable.
    var failure: LogError?
    /// The error that prevented further indices from being printed.
    var outputFailure: OutputError?
  }

  private struct PendingAppend: Sendable {
    let receipt: AppendReceipt
    let sizes: [Int]
  }

  private let enqueued: AsyncStream<PendingAppend>.Continuation
  private let task: Task<Summary, Never>

  init(_ log: SegmentedLog, _ input: StandardInput, acks: Bool) {
    let (stream, continuation) = AsyncStream.makeStream(of: PendingAppend.self)
    enqueued = continuation
    task = Task.detached {
      var summary = Summary()
      for await next in stream where summary.failure == nil {
        var indices = Range(next.receipt.indices)
        do throws(LogError) {
          try await log.waitUntilDurable(next.receipt)
        } catch {
          summary.failure = error
          input.stop()
          // A request that spans batches can leave a prefix of its entries.
          _ = try? await log.sync()
          indices = indices.clamped(to: 0..<log.durableIndex + 1)
        }
        summary.entries += indices.count
        summary.bytes += next.sizes.prefix(indices.count).reduce(0, +)
        guard acks, summary.outputFailure == nil else { continue }
        do throws(OutputError) {
          try Self.print(indices)
        } catch {
          summary.outputFailure = error
          input.stop()
        }
      }
      return summary
    }
  }

  private static func print(_ indices: Range<LogIndex>) throws(OutputError) {
    var output = Output.standard
    for index in indices { try output.line(index) }
    try output.flush()
  }

  func add(_ receipt: AppendReceipt, sizes: [Int]) {
    enqueued.yield(PendingAppend(receipt: receipt, sizes: sizes))
  }

  /// Blocks until all added entries are durable or the log fails.
  func finish() -> Summary {
    enqueued.finish()
    let task = task
    return blocking { await task.value }
  }
}
