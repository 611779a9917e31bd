// RaftOptions: what can be chosen about the protocol. Every value is safe, but for `clockDriftMax`; they trade time for load.

import LogFormat

/// Times, windows and limits of one member. Members of a group may differ in all but their judgement of
/// time: election timeouts should be of one magnitude.
public struct RaftOptions: Hashable, Sendable {
  /// A follower that has heard nothing of a leader for this long, and up to as long again, campaigns.
  public var electionTimeout = Duration.milliseconds(150)
  /// Elections that fail double that, up to this. A leader whose disk takes longer for a write steps down.
  public var electionTimeoutMax = Duration.seconds(30)
  /// How often a leader is heard of when it has nothing to say. At most half of the election timeout.
  public var heartbeatInterval = Duration.milliseconds(30)
  /// A follower gets to know what is committed with the next entries for it, with a heartbeat, or after this long; 0 for at once,
  /// in a message of its own. One whose users wait for that is told at once anyway.
  public var commitDelay = Duration.zero
  /// Ask before raising the term, so that a node that was cut off disturbs nobody (dissertation 9.6).
  public var preVote = true
  /// A leader that hears of no majority for an election timeout steps down, and a follower that hears
  /// of a leader votes for no other (dissertation 6.2).
  public var checkQuorum = true
  /// How much the clocks of two members differ in their rates at most, in thousandths. Where this is said a leader answers
  /// reads without asking anybody, as long as others have promised to elect nobody else (dissertation 6.4.1). Nil: each read
  /// has a majority asked.
  ///
  /// A clock that is worse than this makes reads old. So does a member that is started with a shorter election timeout than
  /// it had, for it may have promised the longer one: restart all members without leases first.
  public var clockDriftMax: Int?
  /// Bytes of entries in one message; a single batch may be more.
  public var messageBytesMax = 1 << 20
  /// Messages with entries that may be on their way to one follower.
  public var inflightMessagesMax = 256
  /// Bytes of entries that may be on their way to one follower; a single message may be more.
  public var inflightBytesMax = 8 << 20
  /// Bytes of proposals that may wait to be committed; a single proposal may be more.
  public var uncommittedBytesMax = 64 << 20
  /// Bytes of the newest entries that are kept in memory while a member, or this node's state machine, does not have them.
  public var tailBytesMax = 16 << 20
  /// The same, of entries that all have: whoever leads next sends the newest from here.
  public var tailBytesKept = 1 << 20
  /// Reads of this node that may wait for their index; its peers share as many.
  public var waitingReadsMax = 65_536
  /// The longest segment, in bytes, that is taken whole from another member; of a longer one the entries come.
  public var segmentBytesMax = Layout.segmentBytesMax
  /// Bytes of a snapshot or a segment in one message.
  public var chunkBytes = 512 << 10
  /// How many of these may be on their way to one follower.
  public var chunksMax = 16

  public init() {}

  /// Checks that the options are in range and consistent with each other.
  ///
  /// - Throws: ``RaftOptionsError`` for the first invalid option.
  public func validate() throws(RaftOptionsError) {
    func outOfRange(_ option: String, _ range: String) -> RaftOptionsError {
      RaftOptionsError(.outOfRange, option: option, "\(option) must be \(range)")
    }
    if electionTimeout <= .zero { throw outOfRange("electionTimeout", "greater than 0") }
    if heartbeatInterval <= .zero { throw outOfRange("heartbeatInterval", "greater than 0") }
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
    if let clockDriftMax {
      if clockDriftMax < 0 { throw outOfRange("clockDriftMax", "at least 0") }
      guard checkQuorum else {
        throw RaftOptionsError(
          .conflict, option: "clockDriftMax",
          "clockDriftMax enables lease reads, which require checkQuorum")
      }
    }
    if tailBytesKept < 0 { throw outOfRange("tailBytesKept", "at least 0") }
    let positive = [
      ("messageBytesMax", messageBytesMax), ("inflightMessagesMax", inflightMessagesMax),
      ("inflightBytesMax", inflightBytesMax), ("uncommittedBytesMax", uncommittedBytesMax),
      ("tailBytesMax", tailBytesMax), ("waitingReadsMax", waitingReadsMax),
      ("chunkBytes", chunkBytes), ("chunksMax", chunksMax),
    ]
    for (option, value) in positive where value < 1 { throw outOfRange(option, "at least 1") }
  }
}
