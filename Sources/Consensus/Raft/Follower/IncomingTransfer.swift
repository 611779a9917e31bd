import LogFormat

/// The follower's state for receiving a snapshot (Raft section 7) or a sealed segment in chunks.
struct IncomingTransfer {
  let shipment: TransferFile
  /// The number of contiguous bytes received from the start of the file.
  private(set) var received = 0
  /// Whether the complete file has been submitted for verification or installation.
  private(set) var isFinished = false

  init(_ file: TransferFile) { self.shipment = file }

  /// Accepts the chunk if it is the next one in the file, and returns whether it was accepted.
  mutating func take(_ chunk: FileChunk) -> Bool {
    guard chunk.offset == received, !isFinished else { return false }
    received += chunk.bytes
    return true
  }

  var isComplete: Bool { received == shipment.bytes }

  /// Whether a snapshot is being installed. The log accepts no entries during installation.
  var isInstalling: Bool { if case .snapshot = shipment { isFinished } else { false } }

  mutating func finish() {
    require(isComplete && !isFinished, "file transfer is incomplete or was already submitted")
    isFinished = true
  }
}
