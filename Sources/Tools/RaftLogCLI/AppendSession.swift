import LogRecovery
import LogBuffers
import LogFormat
import LogStorage
import RaftLogToolSupport

/// One run of `raftlog append`.
///
/// Even after an error, the session waits for the entries that it has already enqueued,
/// acknowledges them and closes the log. The final summary counts only durable entries.
struct AppendSession {
  private let log: SegmentedLog
  private let input: StandardInput
  private let acknowledger: Acknowledger
  private var splitter: LineSplitter
  /// The index that the next line must receive. It is passed with each append, and the log rejects
  /// the append if it would start at another index. After a failed append, later lines are
  /// therefore rejected too, instead of being stored with lines missing before them.
  private var expectedIndex: LogIndex
  private let start = ContinuousClock.now
  private let progress = ProgressLine("appending")

  private static let chunkBytes = 256 << 10

  init(_ log: SegmentedLog, _ input: StandardInput, acks: Bool, limit: Int) {
    self.log = log
    self.input = input
    acknowledger = Acknowledger(log, input, acks: acks)
    splitter = LineSplitter(limit: limit)
    expectedIndex = log.appendedIndex + 1
  }

  mutating func run() throws {
    let outcome = Result { try readInput() }
    try finish(after: outcome.failure)
  }

  private mutating func readInput() throws {
    while let chunk = try input.readChunk(Self.chunkBytes) {
      if chunk.isEmpty {
        if let last = splitter.finish() { try enqueue([last]) }
        return
      }
      let (lines, error) = splitter.lines(in: chunk)
      try enqueue(lines)
      if let error { throw error }
      progress.show("line \(splitter.lineCount), durable through entry \(log.durableIndex)")
    }
  }

  private mutating func enqueue(_ lines: [Bytes]) throws {
    guard !lines.isEmpty else { return }
    let (log, expected) = (log, expectedIndex)
    let receipt =
      try log.tryEnqueue(lines, expecting: expected)
      ?? blocking { try await log.enqueue(lines, expecting: expected) }
    self.expectedIndex = receipt.indices.upperBound + 1
    acknowledger.add(receipt, sizes: lines.map(\.count))
  }

  // MARK: Shutdown

  private func finish(after failure: (any Error)?) throws {
    let log = log
    var causes: [(any Error)?] = []
    // With `--sync interval` or `--sync never`, the last entries may still be unsynced.
    let synced = Result { try blocking { try await log.sync() } }
    let summary = acknowledger.finish()
    // Only the first error is thrown. `failure` goes last because a rejected enqueue may be a
    // consequence of an earlier write failure.
    causes += [summary.failure, synced.failure, summary.outputFailure, failure]
    let syncs = log.status.syncCount
    causes.append(Result { try blocking { try await log.close() } }.failure)
    progress.clear()
    printSummary(summary, syncs: syncs)
    if let cause = causes.compactMap({ $0 }).first { throw Self.userFacingError(cause) }
  }

  private static func userFacingError(_ error: any Error) -> any Error {
    switch error {
    case let error as LineTooLong:
      CommandFailure(
        .badInput,
        "line \(error.line) is longer than \(RangeFormat.count(error.limit, "byte", "bytes")); "
          + "the preceding lines were appended. Raise --max-entry-bytes or shorten the line.")
    case let error as OutputError:
      // A broken pipe normally ends a command silently. Here it is reported like any other output
      // error, because part of the input may not have been appended.
      CommandFailure(
        .ioError,
        "cannot print acknowledgements: \(error.errno); the lines read so far were appended, "
          + "but any remaining input was not")
    default: error
    }
  }

  private func printSummary(_ summary: Acknowledger.Summary, syncs: Int) {
    let seconds = (ContinuousClock.now - start) / .seconds(1)
    StandardError.line(
      RangeFormat.count(summary.entries, "entry", "entries") + ", "
        + RangeFormat.count(summary.bytes, "byte", "bytes")
        + ", \(TextFormat.decimal(seconds, 2)) seconds, "
        + RangeFormat.count(syncs, "sync", "syncs"))
  }
}

extension Result {
  fileprivate var failure: Failure? { if case .failure(let error) = self { error } else { nil } }
}
