import LogBuffers
import RESPKeyspace

/// Consecutive requests from one client that execute together, in arrival order.
///
/// If the batch contains a write, the entire batch becomes one log entry, so each read sees the
/// writes before it. A read-only batch bypasses the log.
struct RequestBatch {
  private(set) var requests: [Request] = []
  private(set) var isWrite = false
  private(set) var memoryBytes = 0

  // These limits keep one batch from delaying other clients.
  private static let bytesMax = 256 << 10
  private static let countMax = 1024

  var isEmpty: Bool { requests.isEmpty }

  func hasCapacity(for arguments: [[UInt8]]) -> Bool {
    isEmpty
      || (requests.count < Self.countMax && memoryBytes + arguments.memoryBytes <= Self.bytesMax)
  }

  mutating func add(_ arguments: [[UInt8]], isWrite: Bool) {
    memoryBytes += arguments.memoryBytes
    requests.append(.command(arguments))
    if isWrite { self.isWrite = true }
  }

  mutating func add(_ transaction: QueuedTransaction) {
    memoryBytes += transaction.memoryBytes
    requests.append(.exec(transaction.commands))
    if transaction.isWrite { isWrite = true }
  }

  /// Returns the batch without its first `count` requests, or `nil` if no requests remain.
  func remainder(after count: Int) -> RequestBatch? {
    guard count < requests.count else { return nil }
    var batch = self
    batch.requests.removeFirst(count)
    return batch
  }

  /// Encodes the batch as the payload of a log entry.
  ///
  /// - Parameter time: The current time in milliseconds since the Unix epoch.
  func encodeEntry(at time: UInt64) -> Bytes { Transaction(time: time, requests: requests).encoded }
}
