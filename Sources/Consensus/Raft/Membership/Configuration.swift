public import LogFormat

/// A member's voting status.
public enum Suffrage: UInt8, Hashable, Sendable, CaseIterable {
  /// Replicates the log but does not vote.
  case learner = 0
  /// Votes. During joint consensus, votes in both the old and the new configuration.
  case voter = 1
  /// Votes only in the new configuration, and becomes a voter when joint consensus ends.
  case incoming = 2
  /// Votes only in the old configuration, and is removed when joint consensus ends.
  case outgoing = 3
  /// Votes only in the old configuration, and becomes a learner when joint consensus ends.
  case demoted = 4
  /// A learner that the leader automatically promotes to voter once it has caught up.
  case joining = 5

  /// Whether the member votes in the old configuration, the new one, or both.
  public var votes: Bool { votesInIncoming || votesInOutgoing }

  var isJoint: Bool { self == .incoming || self == .outgoing || self == .demoted }
  var votesInIncoming: Bool { self == .voter || self == .incoming }
  var votesInOutgoing: Bool { self == .voter || self == .outgoing || self == .demoted }

  /// The voting status after joint consensus ends, or `nil` if the member is removed.
  var afterLeavingJoint: Suffrage? {
    switch self {
    case .learner, .demoted: .learner
    case .joining: .joining
    case .voter, .incoming: .voter
    case .outgoing: nil
    }
  }
}

/// A node in a cluster configuration.
public struct Member: Hashable, Sendable {
  /// The node ID. Must be nonzero and unique within the cluster.
  public var id: NodeID
  /// The identity of the node's data directory. A node whose directory was wiped counts as a
  /// different member, even if it has the same ID.
  public var incarnation: UID
  /// The node's address, in a format defined by the transport.
  public var address: String
  /// The member's voting status.
  public var suffrage: Suffrage
  /// The node to remove when this member is promoted. Valid only if `suffrage` is `joining`.
  public var replaced: NodeID?

  /// Creates a member, by default a voter with an empty address.
  public init(
    id: NodeID, incarnation: UID, address: String = "", suffrage: Suffrage = .voter,
    replacing replaced: NodeID? = nil
  ) {
    self.replaced = replaced
    self.id = id
    self.incarnation = incarnation
    self.address = address
    self.suffrage = suffrage
  }
}

/// The members of a cluster and their voting status.
///
/// A joint configuration describes a transition between two sets of voters (Raft section 6,
/// dissertation 4.3).
///
/// Invariants:
/// - Member IDs are nonzero, unique and sorted in ascending order.
/// - Only a joint configuration has `incoming`, `outgoing` or `demoted` members.
/// - A non-empty configuration has at least one voter. A joint configuration has at least one old
///   voter and one new voter.
public struct Configuration: Hashable, Sendable {
  /// How the cluster leaves joint consensus.
  public enum JointTransition: UInt8, Hashable, Sendable {
    /// The leader proposes the new configuration as soon as the joint configuration commits.
    case automatic = 1
    /// The application must request `MembershipChange.leaveJoint`.
    case explicit = 2
  }

  /// The maximum number of members in a cluster.
  public static let membersMax = 1024
  /// The maximum length of a member's address, in UTF-8 bytes.
  public static let addressBytesMax = 1024

  /// The voters and learners, sorted by ID.
  public internal(set) var members: [Member]
  /// How the cluster leaves joint consensus, or `nil` if the configuration is not joint.
  public internal(set) var joint: JointTransition?

  /// Creates the empty configuration of a node that has not yet learned the cluster's membership.
  public init() {
    members = []
    joint = nil
  }

  /// Creates a configuration from members sorted by ID.
  ///
  /// - Throws: `ConfigurationError` if the members violate an invariant or exceed a size limit.
  public init(_ members: [Member], joint: JointTransition? = nil) throws(ConfigurationError) {
    self.members = members
    self.joint = joint
    try validate()
  }

  /// The member with the given ID, if any.
  public subscript(id: NodeID) -> Member? { memberIndex(of: id).map { members[$0] } }

  /// Whether this is a joint configuration.
  public var isJoint: Bool { joint != nil }

  /// The quorum required to elect a leader or commit an entry.
  package var quorum: Quorum {
    let incoming = members.filter(\.suffrage.votesInIncoming).map(\.id)
    let outgoing = isJoint ? members.filter(\.suffrage.votesInOutgoing).map(\.id) : []
    return Quorum(incoming: Majority(incoming), outgoing: Majority(outgoing))
  }

  /// Returns whether the node votes. During joint consensus, either set of voters counts.
  public func isVoter(_ id: NodeID) -> Bool {
    self[id]?.suffrage.votes ?? false
  }

  func memberIndex(of id: NodeID) -> Int? { members.firstIndex { $0.id == id } }

  func validate() throws(ConfigurationError) {
    for (a, b) in zip(members, members.dropFirst()) where a.id >= b.id {
      throw ConfigurationError(
        .malformed, "member IDs must be unique and ascending, but \(b.id) follows \(a.id)")
    }
    guard members.count <= Self.membersMax else {
      throw ConfigurationError(
        .tooLarge, "too many members: \(members.count) (limit \(Self.membersMax))")
    }
    if let member = members.first(where: { $0.address.utf8.count > Self.addressBytesMax }) {
      throw ConfigurationError(
        .tooLarge,
        "the address of member \(member.id) is too long: \(member.address.utf8.count) bytes "
          + "(limit \(Self.addressBytesMax) bytes)")
    }
    guard !members.contains(where: { $0.id == 0 || $0.replaced == 0 }) else {
      throw ConfigurationError(.malformed, "member ID must not be 0")
    }
    if !isJoint, let member = members.first(where: \.suffrage.isJoint) {
      throw ConfigurationError(
        .malformed, "member \(member.id) is \(member.suffrage), but the configuration is not joint")
    }
    if let member = members.first(where: {
      $0.replaced != nil && ($0.suffrage != .joining || $0.replaced == $0.id)
    }) {
      throw ConfigurationError(
        .malformed,
        "member \(member.id) (\(member.suffrage)) has an invalid replacement: only a joining "
          + "member can replace a node, and it cannot replace itself")
    }
    let quorum = quorum
    guard !quorum.incoming.isEmpty, !isJoint || !quorum.outgoing.isEmpty else {
      throw ConfigurationError(.noVoters, "the configuration has no voters")
    }
  }
}

/// An error that indicates an invalid configuration or membership change.
public struct ConfigurationError: Error, Hashable, Sendable {
  /// The kinds of configuration error.
  public enum Code: Hashable, Sendable {
    /// The configuration would have no voters.
    case noVoters
    /// The change adds or removes more than one voter, which requires joint consensus.
    case needsJoint
    /// The cluster must leave joint consensus before another change can start.
    case alreadyJoint
    /// There is no joint configuration to leave.
    case notJoint
    /// The ID is in use by a member with a different incarnation. Remove that member first.
    case incarnationMismatch
    /// The leader cannot currently reach a quorum of the resulting configuration.
    case quorumUnreachable
    /// The configuration is structurally invalid, for example because it has duplicate IDs.
    case malformed
    /// The number of members or the length of an address exceeds its limit.
    case tooLarge
  }

  /// The kind of error.
  public let code: Code
  /// A human-readable explanation.
  public let message: String

  init(_ code: Code, _ message: String) {
    self.code = code
    self.message = message
  }
}

extension ConfigurationError: CustomStringConvertible {
  /// The error message.
  public var description: String { message }
}
