package import LogBuffers

/// The identifier of a node, unique within its cluster.
public typealias NodeID = UInt64

/// A node's persistent term and vote (Raft figure 2, "persistent state on all servers").
public struct HardState: Hashable, Sendable {
  /// The latest term that the node has seen.
  public var term: Term
  /// The candidate that the node voted for in `term`, or `nil` if it has not voted.
  public var vote: NodeID?

  /// Creates a hard state. The defaults describe a new node.
  public init(term: Term = 0, vote: NodeID? = nil) {
    self.term = term
    self.vote = vote
  }
}

/// A durable record that a node may have lost acknowledged entries.
///
/// Until it has caught up with a leader, the node does not campaign and votes only for candidates
/// whose logs are at least as up-to-date as `upperBound`.
public struct LossRecord: Hashable, Sendable {
  /// The highest term that a lost entry can have.
  public var term: Term
  /// The last position that the node may have stored. If this is `nil`, the extent of the loss is
  /// unknown and the node grants no votes.
  public var upperBound: LogPosition?

  /// Creates a loss record.
  public init(term: Term, upperBound: LogPosition?) {
    self.term = term
    self.upperBound = upperBound
  }

  /// Returns a record that covers both losses. It has a bound only if both records have one.
  package func merged(with other: LossRecord?) -> LossRecord {
    guard let other else { return self }
    return LossRecord(
      term: max(term, other.term),
      upperBound: upperBound.flatMap { bound in other.upperBound.map { max(bound, $0) } })
  }
}

/// One of the two on-disk copies of a node's hard state.
///
/// The term and vote share a sector, so they are updated atomically. An update writes and syncs one
/// copy before the other, and recovery uses the valid copy with the higher generation. The state
/// therefore survives the loss of either copy.
///
///     offset size
///          0    8  magic "RLVOTE\0" 0x01
///          8    4  CRC32C of bytes 12 ..< 512
///         12    4  major, minor version (u16 each)
///         16    8  generation
///         24    8  term
///         32    8  ID of the node voted for in that term
///         40    1  1 if a vote was cast, otherwise 0
///         41    7  zero
///         48   16  incarnation of the data directory
///         64   16  group ID
///         80    1  loss record: 0 none, 1 without an upper bound, 2 with an upper bound
///         81    1  1 if the node is a cluster member, otherwise 0
///         82    1  1 if the node is known to be the only voter
///         83    5  zero
///         88    8  term of the loss record
///         96   16  upper bound of the loss record: term, index
///        112    8  manifest edit number
///        120    1  n: size of the cluster name, or 0
///        121    n  cluster name, UTF-8
///                  zero up to 512
package struct VoteFile: Hashable, Sendable {
  static let magic: UInt64 = 0x0100_4554_4F56_4C52  // "RLVOTE\0\u{1}"

  /// The file names of the two copies.
  package static let names = ["vote-0", "vote-1"]
  /// The name under which a replacement copy is written before it is renamed.
  package static let temporaryName = "vote.tmp"

  /// A counter that starts at 0 and increases with each update.
  package var generation: UInt64
  package var state: HardState
  package var incarnation: UID
  package var group: UID
  /// Set while the node may be missing entries that it acknowledged.
  package var lossRecord: LossRecord?
  /// Whether the data directory belongs to a cluster member. Peers rely on a member's
  /// acknowledgements, so recovery and repair must write a loss record if data may have been lost.
  package var isClusterMember: Bool
  /// Whether no other node can lead. It is cleared before an entry adds a voter.
  package var isSoleVoter = false
  /// The last manifest edit that was durable when a cluster member wrote this file, or 0 if none is
  /// recorded. It exposes manifests that were replaced by older copies.
  package var manifestEdit: UInt64
  /// The name of the member's cluster, which never changes. It is stored here because a member can
  /// start without any other file.
  package var clusterName: ClusterName?

  package init(
    generation: UInt64, state: HardState, incarnation: UID, group: UID,
    lossRecord: LossRecord? = nil,
    isClusterMember: Bool = false, manifestEdit: UInt64 = 0, clusterName: ClusterName? = nil
  ) {
    self.clusterName = clusterName
    self.manifestEdit = manifestEdit
    self.lossRecord = lossRecord
    self.isClusterMember = isClusterMember
    self.generation = generation
    self.state = state
    self.incarnation = incarnation
    self.group = group
  }

  package func encoded() -> Bytes {
    var writer = ByteWriter(magic: Self.magic, capacity: Layout.voteFile)
    writer.u16(FormatVersion.major)
    writer.u16(FormatVersion.minor)
    writer.u64(generation)
    writer.u64(state.term)
    writer.u64(state.vote ?? 0)
    writer.u8(state.vote == nil ? 0 : 1)
    writer.fill(0, count: 7)
    writer.uid(incarnation)
    writer.uid(group)
    writer.u8(lossRecord == nil ? 0 : lossRecord!.upperBound == nil ? 1 : 2)
    writer.u8(isClusterMember ? 1 : 0)
    writer.u8(isSoleVoter ? 1 : 0)
    writer.fill(0, count: 5)
    writer.u64(lossRecord?.term ?? 0)
    writer.u64(lossRecord?.upperBound?.term ?? 0)
    writer.u64(lossRecord?.upperBound?.index ?? 0)
    writer.u64(manifestEdit)
    writer.clusterName(clusterName)
    writer.fill(0, count: Layout.voteFile - writer.count)
    writer.storeChecksum()
    return writer.finish()
  }

  package init(decoding bytes: RawSpan) throws(FormatError) {
    guard bytes.byteCount == Layout.voteFile else {
      throw FormatError(
        .truncated, "vote file has \(bytes.byteCount) bytes, expected \(Layout.voteFile)")
    }
    let major: UInt16
    let voteFlag: UInt8
    let vote: NodeID
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else { throw FormatError(.badMagic, "not a vote file") }
    let checksum = try reader.u32()
    guard CRC32C.checksum(bytes.extracting(12..<Layout.voteFile)) == checksum else {
      throw FormatError(.badChecksum, "vote file checksum mismatch", at: 8)
    }
    major = try reader.u16()
    try reader.skip(2)
    generation = try reader.counter()
    state = HardState(term: try reader.counter())
    vote = try reader.u64()
    voteFlag = try reader.u8()
    try reader.skip(7)
    incarnation = try reader.uid()
    group = try reader.uid()
    let lossTag = try reader.u8()
    let memberFlag = try reader.u8()
    isSoleVoter = try reader.u8() == 1
    try reader.skip(5)
    let lossTerm = try reader.counter()
    let lossBound = LogPosition(term: try reader.counter(), index: try reader.counter())
    manifestEdit = try reader.counter()
    guard major == FormatVersion.major else {
      throw FormatVersion.error(for: "vote file", major: major)
    }
    clusterName = try reader.clusterName()
    guard voteFlag <= 1 else {
      throw FormatError(.inconsistent, "invalid vote flag \(voteFlag)", at: 40)
    }
    guard lossTag <= 2 else {
      throw FormatError(.inconsistent, "invalid loss record tag \(lossTag)", at: 80)
    }
    guard memberFlag <= 1 else {
      throw FormatError(.inconsistent, "invalid cluster member flag \(memberFlag)", at: 81)
    }
    isClusterMember = memberFlag == 1
    if voteFlag == 1 { state.vote = vote }
    if lossTag > 0 {
      lossRecord = LossRecord(term: lossTerm, upperBound: lossTag == 2 ? lossBound : nil)
    }
  }
}
