import LogBuffers
import LogFormat
import LogStorage
import RaftLogToolSupport

enum Payloads {
  /// Returns `count` pseudorandom payloads of `bytes` bytes each.
  ///
  /// The payloads are incompressible, even as a batch, so the log has to write every byte.
  static func random(count: Int, bytes: Int) -> [Bytes] {
    var random = SplitMix64(seed: 1)
    return (0..<count).map { _ in
      var writer = ByteWriter(capacity: bytes)
      while writer.count < bytes { writer.u64(random.next()) }
      return writer.finish()[0..<bytes]
    }
  }
}

/// Fills a log with batches of 64 records of 1 KiB each.
struct LogFiller {
  private let payloads = Payloads.random(count: 64, bytes: 1 << 10)

  /// The total payload size of one batch.
  static let batchBytes = 64 << 10

  /// Appends `bytes` of payload, rounded up to a multiple of the batch size.
  func fill(_ log: SegmentedLog, bytes: Int, progress: (Int) -> Void = { _ in }) throws {
    for batch in 0..<(bytes + Self.batchBytes - 1) / Self.batchBytes {
      try log.appendBlocking(contentsOf: payloads)
      if batch % 256 == 0 { progress(batch * Self.batchBytes) }
    }
  }

  /// Creates a log with `bytes` of payload and closes it.
  ///
  /// This setup is not measured, so the log is synced only on close.
  func build(_ path: String, options: LogOptions, bytes: Int) throws {
    var options = options
    options.engine.syncMode = .never
    let log = try SegmentedLog.open(path, options: options)
    try fill(log, bytes: bytes) {
      ProgressLine.show("writing a log of \(TextFormat.bytes(bytes))", $0, of: bytes)
    }
    try blocking { try await log.close() }
  }
}
