import LogFormat

/// The timeouts and flow control limits of a Raft node.
///
/// The options affect performance and availability. They do not affect safety unless lease reads
/// are enabled; see `clockDriftMax`. Members of a cluster may use different options.
public struct RaftOptions: Hashable, Sendable {
  /// The minimum time without leader contact before a follower campaigns. Defaults to 150 ms.
  ///
  /// The leader raises the timeout of each member to its own timeout, and to three measured round
  /// trips up to 2 seconds. A timer runs for a random time between one and two timeouts. The
  /// timeout also grows after failed elections; see `electionTimeoutMax`.
  public var electionTimeout = Duration.milliseconds(150)
  /// The upper limit for the election timeout before random jitter is added. Defaults to 30
  /// seconds.
  ///
  /// The election timeout doubles after each failed election until it reaches this limit. This is
  /// also the longest that a leader waits for a stalled write before it yields to a faster peer, and
  /// the longest that a follower waits for the reply to a forwarded proposal.
  public var electionTimeoutMax = Duration.seconds(30)
  /// The interval between heartbeats, from 1 ms to half of `electionTimeout`. Defaults to 30 ms.
  public var heartbeatInterval = Duration.milliseconds(30)
  /// How long the leader waits to piggyback a new commit index on other AppendEntries messages.
  ///
  /// Defaults to zero, which sends the index immediately in a separate message. The delay is capped
  /// at `heartbeatInterval`. It does not apply to a follower that needs the index to complete a
  /// proposal or read.
  public var commitDelay = Duration.zero
  /// Whether a node runs a pre-vote before incrementing its term. Defaults to `true`.
  ///
  /// Pre-vote prevents a partitioned node from disrupting the cluster when it reconnects (Raft
  /// dissertation 9.6).
  public var preVote = true
  /// Whether a leader steps down after an election timeout without contact with a quorum (Raft
  /// dissertation 6.2). Defaults to `true`.
  ///
  /// When enabled, followers also deny votes for one election timeout after each message from the
  /// leader.
  public var checkQuorum = true
  /// The maximum difference between the clock rates of any two members, from 0 to 1000 parts per
  /// thousand.
  ///
  /// Setting a value enables lease reads, which the leader serves without contacting a quorum (Raft
  /// dissertation 6.4.1). Leases require `checkQuorum`. Defaults to `nil`, which confirms every
  /// read with a quorum.
  ///
  /// A lease lasts at most 150 ms from a heartbeat, whatever the election timeouts are. If the
  /// round trip plus the heartbeat interval is longer, some or all reads are confirmed by a quorum.
  ///
  /// - Warning: Reads can be stale if clock drift exceeds this bound. Disable leases on all members
  ///   before disabling `checkQuorum` on any of them.
  public var clockDriftMax: Int?
  /// The maximum size in bytes of the entries in one message. A batch that exceeds the limit is
  /// sent in a message of its own. Defaults to 1 MiB, and can be up to 16 MiB.
  public var messageBytesMax = 1 << 20
  /// The maximum number of unacknowledged AppendEntries messages per follower, excluding
  /// heartbeats. Defaults to 256.
  public var inflightMessagesMax = 256
  /// The maximum size in bytes of unacknowledged entries per follower. The last message sent may
  /// overshoot it. Defaults to 8 MiB.
  public var inflightBytesMax = 8 << 20
  /// The maximum total size in bytes of uncommitted proposals. A single proposal that exceeds the
  /// limit is accepted if no other proposals are pending. Defaults to 64 MiB.
  public var uncommittedBytesMax = 64 << 20
  /// The maximum size in bytes of recent entries cached for lagging followers or the local state
  /// machine. Defaults to 16 MiB.
  public var tailBytesMax = 16 << 20
  /// The size in bytes up to which the driver merges requests into one proposal.
  package var proposalBatchBytesMax = 1 << 20
  /// Whether the caller reports every failure of a peer with `Event.unreachable`.
  ///
  /// Mere silence then means an overload, which an election would make worse, so the node is patient.
  /// After a failure or a restart, it denies votes only for as long as lease reads require.
  package var hasFailureDetector = false
  /// The size in bytes to which the cache shrinks once its entries are fully replicated and
  /// applied. Defaults to 1 MiB.
  ///
  /// Retaining some entries lets a newly elected leader send them without reading from disk.
  public var tailBytesKept = 1 << 20
  /// The maximum number of local reads waiting for a read index. Defaults to 65,536.
  ///
  /// A leader allows the same number of additional reads from its followers, divided equally among
  /// the followers.
  public var waitingReadsMax = 65_536
  /// The size in bytes of the largest segment that this node accepts as a file. Larger segments are
  /// replicated with AppendEntries. Defaults to 4 GiB. A small disk or quota lowers it.
  public var segmentBytesMax = Layout.segmentBytesMax
  /// The chunk size in bytes for snapshot and segment transfers, up to 16 MiB.
  ///
  /// Defaults to 508 KiB, so that a chunk and its headers fit in a buffer of 512 KiB. Buffer sizes
  /// are rounded up to a power of two.
  public var chunkBytes = 508 << 10
  /// The maximum number of unacknowledged chunks per follower, up to 65,536. Defaults to 16.
  public var chunksMax = 16

  /// Creates options with the default values.
  public init() {}

  /// Checks that the options are in range and consistent with each other.
  ///
  /// - Throws: ``RaftOptionsError`` for the first invalid option.
  public func validate() throws(RaftOptionsError) {
    func outOfRange(_ option: String, _ range: String) -> RaftOptionsError {
      RaftOptionsError(.outOfRange, option: option, "\(option) must be \(range)")
    }
    if electionTimeout <= .zero { throw outOfRange("electionTimeout", "greater than 0") }
    if heartbeatInterval < .milliseconds(1) {
      throw outOfRange("heartbeatInterval", "at least 1 ms")
    }
    if heartbeatInterval * 2 > electionTimeout {
      throw RaftOptionsError(
        .conflict, option: "heartbeatInterval",
        "the heartbeat interval (\(heartbeatInterval)) must be at most half of the election "
          + "timeout (\(electionTimeout)), or followers will campaign against a healthy leader")
    }
    if commitDelay < .zero { throw outOfRange("commitDelay", "at least 0") }
    if electionTimeoutMax < electionTimeout {
      throw RaftOptionsError(
        .conflict, option: "electionTimeoutMax",
        "the maximum election timeout (\(electionTimeoutMax)) must be at least the election "
          + "timeout (\(electionTimeout))")
    }
    if electionTimeoutMax > .seconds(365 * 86_400) {
      throw outOfRange("electionTimeoutMax", "at most one year")
    }
    if clockDriftMax != nil, !checkQuorum {
      throw RaftOptionsError(
        .conflict, option: "clockDriftMax",
        "clockDriftMax enables lease reads, which require checkQuorum")
    }
    // A message or a chunk must fit into one frame of the transport.
    let (positive, message) = (1...Int.max, 1...16 << 20)
    let limits = [
      ("clockDriftMax", clockDriftMax ?? 0, 0...1000),
      ("tailBytesKept", tailBytesKept, 0...Int.max),
      ("messageBytesMax", messageBytesMax, message), ("chunkBytes", chunkBytes, message),
      ("chunksMax", chunksMax, 1...65_536), ("inflightMessagesMax", inflightMessagesMax, positive),
      ("inflightBytesMax", inflightBytesMax, positive), ("tailBytesMax", tailBytesMax, positive),
      ("uncommittedBytesMax", uncommittedBytesMax, positive),
      ("waitingReadsMax", waitingReadsMax, positive),
    ]
    for (option, value, range) in limits where !range.contains(value) {
      let bound =
        value < range.lowerBound ? "at least \(range.lowerBound)" : "at most \(range.upperBound)"
      throw outOfRange(option, "\(bound), but is \(value)")
    }
  }
}
