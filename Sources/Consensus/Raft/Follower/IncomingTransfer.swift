import LogFormat

/// The follower's state for receiving a snapshot (Raft section 7) or a sealed segment in chunks.
struct IncomingTransfer {
  let file: TransferFile
  /// The number of contiguous bytes received from the start of the file.
  private(set) var received = 0
  /// Whether the complete file has been submitted for verification or installation.
  private(set) var isSubmitted = false
  /// The node's term and last entry when the latest chunk arrived.
  var lastChunk = (term: Term(0), logEnd: LogPosition())

  init(_ file: TransferFile) { self.file = file }

  /// Accepts the chunk if it is the next one in the file, and returns whether it was accepted.
  mutating func accept(_ chunk: FileChunk) -> Bool {
    guard chunk.offset == received, !isSubmitted else { return false }
    received += chunk.bytes
    return true
  }

  var isComplete: Bool { received == file.bytes }

  /// Whether a snapshot is being installed. The log accepts no entries during installation.
  var isInstalling: Bool { if case .snapshot = file { isSubmitted } else { false } }

  mutating func markSubmitted() {
    require(isComplete && !isSubmitted, "file transfer is incomplete or was already submitted")
    isSubmitted = true
  }
}
