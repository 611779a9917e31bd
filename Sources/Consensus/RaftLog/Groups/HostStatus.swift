/// One host's view of its replicas and of the other hosts.
public struct HostStatus: Sendable {
  /// A member of the cluster of hosts.
  public struct Host: Hashable, Sendable {
    /// The host's ID, which is also its node ID in each group.
    public let id: NodeID
    /// The `HOST:PORT` address with which it was added.
    public let address: String
    /// Whether it gives up its replicas and takes no new ones.
    public let isDraining: Bool
    /// The number of groups that it leads, or `nil` if it is unreachable.
    public let leaderCount: Int?
  }

  /// A replica on this host.
  public struct Replica: Sendable {
    /// What a replica is doing.
    public enum State: String, Sendable, CaseIterable {
      /// It is opening its log, or waits for its turn or for the other founders.
      case starting
      /// It runs its timers.
      case awake
      /// It has no timers and no open files until the next request.
      case asleep
      /// It has stopped with `failure`.
      case failed
      /// `HostConfiguration.disabledGroups` names it.
      case disabled
    }

    /// The replica's group.
    public let group: GroupIdentity
    /// What the replica is doing.
    public let state: State
    /// The replica's view of the leader, if it is awake or asleep.
    public let leadership: Leadership?
    /// The error, if it has failed.
    public let failure: (any Error)?
  }

  /// The hosts, sorted by ID. It is empty until this host has joined them.
  public let hosts: [Host]
  /// The replicas on this host.
  public let replicas: [Replica]
  /// The number of groups that this host leads.
  public let leaderCount: Int
  /// The size of the logs and snapshots of the running replicas, in bytes.
  public let diskBytes: Int
}

/// Where a group runs.
public struct GroupPlacement: Hashable, Sendable {
  /// The group.
  public let group: GroupIdentity
  /// The sorted IDs of the hosts that should be its voters.
  public let members: [NodeID]
  /// The other hosts that still have replicas, and serve requests, during a move.
  public let leaving: [NodeID]
  /// Whether exactly the members are its voters. It is false during a move, or while one is absent.
  public let isSettled: Bool

  init(_ record: GroupRecord) {
    (group, members, isSettled) = (record.identity, record.hosts, record.isSettled)
    leaving = record.leaving
  }
}
