// RequestBatch: requests of one client that came together, and are carried out together: one entry of the log, or
// one look at the keyspace.
//
// What must always hold: it is in the order in which it came. A query behind a change is answered by the entry
// that changes.

import LogBuffers
import RESPKeyspace

struct RequestBatch {
  private(set) var requests: [Request] = []
  private(set) var isWrite = false
  private(set) var bytes = 0

  /// Larger ones would keep others waiting.
  private static let bytesMax = 256 << 10
  private static let countMax = 1024

  var isEmpty: Bool { requests.isEmpty }

  func hasRoom(for arguments: [[UInt8]]) -> Bool {
    isEmpty || (requests.count < Self.countMax && bytes + arguments.bytes <= Self.bytesMax)
  }

  mutating func add(_ arguments: [[UInt8]], isWrite: Bool) {
    bytes += arguments.bytes
    requests.append(.command(arguments))
    if isWrite { self.isWrite = true }
  }

  mutating func add(_ transaction: QueuedTransaction) {
    bytes += transaction.bytes
    requests.append(.exec(transaction.commands))
    if transaction.isWrite { isWrite = true }
  }

  /// What is left behind the first `count` requests; nil for nothing.
  func rest(behind count: Int) -> RequestBatch? {
    guard count < requests.count else { return nil }
    var rest = self
    rest.requests.removeFirst(count)
    return rest
  }

  /// As an entry of the log.
  ///
  /// - Parameter time: milliseconds since 1970.
  func entry(at time: UInt64) -> Bytes { Transaction(time: time, requests: requests).encoded }
}
