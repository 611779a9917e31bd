import Raft

/// What the directory group knows about one group.
struct GroupRecord: Codable, Equatable, Sendable {
  struct ID: Codable, Equatable, Sendable {
    private let high: UInt64, low: UInt64

    init(_ uid: UID) { (high, low) = (uid.high, uid.low) }
    var uid: UID { UID(high: high, low: low) }
  }

  /// A data directory.
  struct Replica: Codable, Equatable, Sendable {
    let host: NodeID
    let incarnation: ID
    /// The version that a founder supported when it enrolled.
    var version: Int?
  }

  /// A data directory from a restore or a quorum recovery, which its host has yet to move into place.
  struct Source: Codable, Equatable, Sendable {
    let path: String
    let groupID: ID
    let replica: Replica
  }

  let name: String
  let generation: UInt64
  /// The sorted hosts that should have a replica.
  var hosts: [NodeID] {
    didSet { if hosts != oldValue { (revision, isSettled) = (revision + 1, false) } }
  }
  /// The data directories that may be members, sorted by host. A host keeps its own while it is listed.
  var replicas: [Replica] = []
  /// These are set once. No other data directory can found the group.
  var groupID: ID?, founders: [Replica] = []
  var source: Source?
  /// Set once the source is in place. Another copy of it would lack the later entries.
  var hasTakenSource: Bool?
  /// Counts the changes of `hosts`, so that a late command has no effect.
  var revision = 0
  /// Whether the group's voters are exactly `replicas`, on exactly `hosts`.
  var isSettled = false {
    didSet {
      (prepared, archivedIndex) = (nil, nil)
      if isSettled { vacated = nil }
    }
  }
  /// The hosts that have left `hosts` without ever having a replica, until the group settles.
  var vacated: [NodeID]?
  /// The hosts that are ready for the removal of voters, since `hosts` or `replicas` last changed.
  var prepared: [NodeID]?
  /// The last restore point when the leader asked for that, or 0 without an archive.
  var archivedIndex: LogIndex?
  /// The index of the last configuration that a leader has reported as committed.
  var settledIndex: LogIndex = 0
  var isDeleted = false

  var identity: GroupIdentity { GroupIdentity(name: name, generation: generation) }
  var origin: GroupOrigin? {
    groupID.map { .known($0.uid, founders: foundingMembers, settledIndex: settledIndex) }
  }
  var leaving: [NodeID] { replicas.map(\.host).filter { !hosts.contains($0) } }

  var foundingMembers: [Member] {
    founders.map {
      Member(
        id: $0.host, incarnation: $0.incarnation.uid,
        address: GroupSessions.address(of: $0.host).address)
    }
  }

  func incarnation(on host: NodeID) -> ID? { replicas.first { $0.host == host }?.incarnation }

  /// Whether the leader waits for this host to be prepared. Of those that stay, a majority is enough.
  func awaits(_ host: NodeID) -> Bool {
    guard let prepared, !prepared.contains(host) else { return false }
    return !hosts.contains(host) || hosts.count(where: prepared.contains) <= hosts.count / 2
  }

  func awaitsSource(on host: NodeID) -> Bool {
    source?.replica.host == host && hasTakenSource == nil
  }

  /// Whether a host has a replica, or should have one.
  func involves(_ host: NodeID) -> Bool { hosts.contains(host) || incarnation(on: host) != nil }

  /// Whether the group has been deleted, and its remaining replicas cannot form a quorum.
  var isRetired: Bool {
    isDeleted && (groupID == nil || replicas.count <= (isSettled ? hosts.count / 2 : 0))
  }
}
