import LogFormat

/// The leader's state for sending a snapshot (Raft section 7) or a sealed segment to one follower.
///
/// A sliding window limits the unacknowledged bytes. After a timeout or disconnect, the transfer
/// resumes from the last acknowledged offset.
struct OutgoingTransfer: Hashable {
  let file: TransferFile
  /// The number of contiguous bytes that the follower has acknowledged.
  private(set) var received = 0
  /// The offset of the next byte to send.
  private(set) var sent = 0
  /// The number of heartbeats since the last progress or retry.
  private var stalledHeartbeats = 0
  /// The retry timeout, in heartbeat intervals. `retryIfStuck` waits at least one election timeout
  /// even if this value is lower.
  ///
  /// Each retry doubles the timeout, up to `retryTimeoutMax`. An acknowledgement of new bytes
  /// resets the timeout to twice the time spent waiting for that acknowledgement.
  private var retryHeartbeats = 0
  /// Whether the follower has replied `busy` since the last heartbeat, which postpones a retry.
  private var isInstalling = false

  init(_ file: TransferFile) { self.file = file }

  /// Returns the match index at which the follower no longer needs the file.
  ///
  /// - Parameter compacted: The leader's last compacted index. A follower that has reached it can
  ///   catch up from the log.
  func obsoleteIndex(compacted: LogIndex) -> LogIndex {
    switch file {
    case .snapshot(let info): min(compacted, info.boundary.index)
    // A follower can append a segment only as a whole. It cannot use the file once its log contains
    // the segment's first entry.
    case .segment(let info): info.previous.index + 1
    }
  }

  /// Whether data remains to be sent but no chunk is in flight.
  var isIdle: Bool { sent <= received && sent < file.bytes }

  /// Returns the byte range of the next chunk, or `nil` if the window is full or all data was sent.
  func nextChunk(_ options: RaftOptions) -> Range<Int>? {
    let window = options.chunkBytes * options.chunksMax
    guard sent < file.bytes, sent - received < window else { return nil }
    return sent..<min(file.bytes, sent + options.chunkBytes)
  }

  mutating func recordSent(through offset: Int) { sent = offset }

  /// Records an acknowledgement. Returns false if `offset` is outside the file.
  mutating func recordAck(through offset: Int) -> Bool {
    guard offset >= 0, offset <= file.bytes else { return false }
    if offset > received {
      retryHeartbeats = 2 * stalledHeartbeats
      stalledHeartbeats = 0
    }
    // The offset decreases if the follower has lost its partial file.
    received = offset
    sent = max(sent, offset)
    return true
  }

  mutating func markInstalling() { isInstalling = true }

  /// Rewinds to the last acknowledged offset, because the chunks in flight may have been lost.
  mutating func connectionLost() {
    sent = min(sent, received)
    (stalledHeartbeats, retryHeartbeats) = (0, 0)
  }

  /// Limits the backoff, so that a transfer resumes in bounded time after a long outage.
  private static let retryTimeoutMax = Duration.seconds(60)

  /// Rewinds to the last acknowledged offset if the transfer has stalled. Call once per heartbeat.
  ///
  /// The retry timeout starts at one election timeout and grows on slow links, where duplicate
  /// chunks would add to the congestion.
  ///
  /// If the follower has acknowledged the entire file but has not reported installing it, this
  /// rewinds by one chunk. A follower that failed to install the file replies to that chunk with
  /// offset 0, so the next retry starts from the beginning.
  mutating func retryIfStuck(_ options: RaftOptions, electionTimeout: Duration) {
    defer { isInstalling = false }
    guard !isInstalling else { return }
    stalledHeartbeats += 1
    let limit = max(retryHeartbeats, Int(electionTimeout / options.heartbeatInterval))
    guard stalledHeartbeats > limit else { return }
    retryHeartbeats = min(2 * limit, Int(Self.retryTimeoutMax / options.heartbeatInterval))
    stalledHeartbeats = 0
    sent = received < file.bytes ? received : max(0, received - options.chunkBytes)
  }
}
