// Reception: a file that arrives in chunks: a snapshot (Raft section 7), or a segment.
//
// What must always hold: `received` bytes are there without a gap; while a snapshot is being installed the log takes
// nothing.

import LogFormat

struct IncomingTransfer {
  let shipment: TransferFile
  private(set) var received = 0
  /// True once all of it is there, and somebody looks at it.
  private(set) var isFinished = false

  init(_ shipment: TransferFile) { self.shipment = shipment }

  /// - Returns: true if the chunk is the one that follows.
  mutating func take(_ chunk: FileChunk) -> Bool {
    guard chunk.offset == received, !isFinished else { return false }
    received += chunk.bytes
    return true
  }

  var isComplete: Bool { received == shipment.bytes }

  /// True while a snapshot takes the place of the log.
  var isInstalling: Bool { if case .snapshot = shipment { isFinished } else { false } }

  mutating func finish() {
    require(isComplete && !isFinished, "a file in part, or for the second time")
    isFinished = true
  }
}
