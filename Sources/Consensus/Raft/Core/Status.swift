public import LogFormat

/// A point-in-time view of a node's Raft state, for monitoring and tests.
public struct Status: Hashable, Sendable {
  /// A follower's replication progress, as tracked by the leader.
  public struct Peer: Hashable, Sendable {
    /// How the leader is replicating to a follower.
    public enum State: String, Hashable, Sendable {
      /// The leader is searching for the last matching entry, one message at a time.
      case probing
      /// The leader is pipelining entries.
      case replicating
      /// The leader is sending a snapshot.
      case snapshot
      /// The leader is sending a sealed segment.
      case segment
    }

    /// The progress of a snapshot or segment transfer.
    public struct OutgoingTransfer: Hashable, Sendable {
      /// The number of bytes that the follower has acknowledged.
      public var received: Int
      /// The file size in bytes.
      public var bytes: Int
    }

    /// The follower's node ID.
    public var id: NodeID
    /// The highest index known to be durably replicated on the follower.
    public var match: LogIndex
    /// The last index that the follower has applied, as of its latest periodic heartbeat. It is 0
    /// until the first report after an election or a restart of the follower.
    public var applied: LogIndex
    /// The index of the next entry to send.
    public var next: LogIndex
    /// The current replication mode.
    public var state: State
    /// The number of pipelined AppendEntries messages that are not yet acknowledged.
    public var inflightMessages: Int
    /// The total size in bytes of the entries in those messages.
    public var inflightBytes: Int
    /// The file transfer in progress, if any.
    public var transfer: OutgoingTransfer?
    /// The smoothed round-trip time of heartbeats, or `nil` if none has been measured.
    public var roundTrip: Duration?
    /// Whether the follower has replied within the last eight election timeouts. A new leader
    /// assumes at first that all followers are responsive.
    public var isResponsive: Bool
    /// Whether the follower's disk is full, and the leader's is not.
    package var lacksSpace = false
    /// See `SpaceReport.stepBytes`.
    package var stepBytes: Int
    /// Whether the follower is shutting down, stalled or lacks retained entries. The runtime sets this.
    package var declinesLeadership = false
  }

  /// This node's ID.
  public var id: NodeID
  /// This node's current role.
  public var role: RoleKind
  /// The reason the node halted, or `nil` if it is running.
  public var halt: HaltReason?
  /// The current term and vote, which may not be durable yet.
  public var hardState: HardState
  /// The current leader, if known.
  public var leader: NodeID?
  /// The last index removed by log compaction, or 0 if the log was never compacted.
  public var compacted: LogIndex
  /// The position of the last entry in the latest snapshot, if there is one.
  public var snapshot: LogPosition?
  /// The highest index in the local log that the state machine has applied. It is less than the
  /// index of `snapshot` while the node is receiving the entries that the snapshot retains.
  public var applied: LogIndex
  /// The highest index in the local log that is known to be committed.
  public var commit: LogIndex
  /// The leader's last reported commit index, or `nil` if it is unknown.
  public var leaderCommit: LogIndex?
  /// The highest index synced to this node's disk.
  public var durable: LogIndex
  /// The position of the last log entry.
  public var last: LogPosition
  /// The active configuration, which may be uncommitted.
  public var configuration: ConfigurationEntry
  /// The loss record, present while this node may be missing entries that it acknowledged.
  public var lossRecord: LossRecord?
  /// The progress of every other member. Empty unless this node is the leader.
  public var peers: [Peer]
  /// The election timeout in effect, after adaptation to the measured round trips.
  public var electionTimeout: Duration
  /// The `HOST:PORT` client address that each node advertises, for this node and for the members
  /// that it has been connected to since it started. `RaftCore` leaves this empty for its runtime
  /// to fill in.
  public var clientAddresses: [NodeID: String] = [:]
  /// The members whose states differed in the latest comparison that found a difference. It is
  /// empty again after a comparison in which all members agree, and after this node restarts.
  /// `RaftCore` leaves this empty for its runtime to fill in.
  public var differingReplicas: [NodeID] = []
  /// The random IDs of the latest comparisons for which this process has computed a digest.
  package var comparisonIDs: [UInt64] = []
  /// Whether the disk lacks entries that the snapshot retains, until the node has caught up.
  package var lacksRetainedEntries = false
  /// The version of the state machine that is active on this node. `RaftCore` leaves this at 1.
  public var activeVersion = 1
  /// The highest version that each node last reported to support, for the same nodes as
  /// `clientAddresses`.
  public var supportedVersions: [NodeID: Int] = [:]

  /// The current term.
  public var term: Term { hardState.term }
  /// The members in the active configuration.
  public var members: [Member] { configuration.configuration.members }
}

extension RaftCore {
  /// This node's ID.
  public var id: NodeID { server.id }
  /// The current term.
  public var term: Term { server.term }
  /// This node's current role.
  public var roleKind: RoleKind { role.kind }
  /// The loss record, present while this node may be missing entries that it acknowledged.
  public var lossRecord: LossRecord? { server.lossRecord }
  /// The term of each entry in the log.
  public var terms: TermTable { server.log.terms }
  /// The highest index in the local log that is known to be committed.
  public var commitIndex: LogIndex { server.log.commit }
  /// The position of the last log entry.
  public var lastPosition: LogPosition { server.log.last }
  /// The highest index synced to disk, excluding entries that a pending write will truncate.
  public var durableIndex: LogIndex { server.log.durable }
  /// The first index whose payload the caller must keep in memory. The core emits `Effect.fetch`
  /// before it sends any earlier entry.
  public var tailFirstIndex: LogIndex { server.log.tail.firstIndex }

  /// A copy of the node's current state, for monitoring.
  public var status: Status {
    var peers: [Status.Peer] = []
    var halt: HaltReason?
    var leaderCommit: LogIndex?
    switch role {
    case .leader(let leader):
      let cutoff = server.now - server.electionTimeout * 8
      peers = leader.peers.map {
        Status.Peer($0, responsiveSince: cutoff, isLeaderFull: server.space.isFull)
      }
      leaderCommit = server.log.commit
    case .follower(let follower): leaderCommit = follower.leaderCommit
    default: halt = role.haltReason
    }
    let log = server.log
    return Status(
      id: server.id, role: role.kind, halt: halt, hardState: server.hardState, leader: leaderHint,
      compacted: log.compacted, snapshot: log.snapshot?.position, applied: log.applied,
      commit: log.commit, leaderCommit: leaderCommit,
      durable: log.durable, last: log.last,
      configuration: log.configurations.latest, lossRecord: server.lossRecord, peers: peers,
      electionTimeout: server.electionTimeout)
  }
}

extension Status {
  /// Returns the best voter to take over from this leader: one with space, and then with most entries.
  package func successor(where isEligible: (Peer) -> Bool) -> NodeID? {
    peers.filter {
      $0.state == .replicating && $0.isResponsive && !$0.declinesLeadership
        && configuration.configuration.isVoter($0.id) && isEligible($0)
    }.max { $0.lacksSpace == $1.lacksSpace ? $0.match < $1.match : $0.lacksSpace }?.id
  }
}

extension Status.Peer {
  init(_ progress: Progress, responsiveSince cutoff: Duration, isLeaderFull: Bool) {
    lacksSpace = progress.space.report.isFull && !isLeaderFull
    stepBytes = progress.space.report.stepBytes
    isResponsive = progress.lastContact >= cutoff
    id = progress.id
    match = progress.match
    applied = progress.applied
    next = progress.next
    state =
      switch progress.state {
      case .probing: .probing
      case .replicating: .replicating
      case .sendingFile(let outgoing): outgoing.file.isSnapshot ? .snapshot : .segment
      }
    if case .sendingFile(let outgoing) = progress.state {
      transfer = OutgoingTransfer(received: outgoing.received, bytes: outgoing.file.bytes)
    }
    inflightMessages = progress.inflights.count
    inflightBytes = progress.inflights.bytes
    roundTrip = progress.roundTrip
  }
}

extension RaftCore {
  /// The log index of the active configuration.
  public var configurationIndex: LogIndex { server.log.configurations.latest.index }

  /// The time to allow for an exchange with peers that includes a few consecutive writes.
  package var operationTimeout: Duration { server.operationTimeout() }

  /// The number of members in the active configuration.
  package var memberCount: Int { server.configuration.members.count }

  /// Whether this node is a quorum by itself in every configuration that may be in effect.
  package var isSoleVoter: Bool { server.isSoleVoter }

  /// The index of the last configuration that is known to be committed. The commit index lags after
  /// a restart, but a leader appends a configuration only after the previous one has committed.
  package var committedConfigurationIndex: LogIndex {
    server.log.configurations.active(max(commitIndex, max(configurationIndex, 1) - 1)).index
  }

  /// The members of the previous configuration, until the active one is committed.
  package var previousMembers: [NodeID] {
    guard configurationIndex > commitIndex else { return [] }
    return server.log.configurations.active(configurationIndex - 1).configuration.members.map(\.id)
  }

  /// The unreadable entries that may be configurations. While there are any, the active
  /// configuration may be out of date and the node does not campaign.
  public var unknownConfigurations: RangeSet<LogIndex> { server.log.unknownConfigurations }

  /// The lowest match index of a leader's followers, or `LogIndex.max` if there are none.
  package var minPeerMatch: LogIndex {
    switch role {
    case .leader(let leader): leader.peers.reduce(.max) { min($0, $1.match) }
    default: .max
    }
  }

  /// Whether this node is a leader, and every other member has replied to it after `time`. A new
  /// leader or a new member counts as a reply.
  package func haveAllPeersReplied(after time: Duration) -> Bool {
    switch role {
    case .leader(let leader): leader.peers.allSatisfy { $0.lastContact > time }
    default: false
    }
  }

  /// Whether new entries may have to wait for space on this node or, if it leads, on a quorum.
  package var isOutOfSpace: Bool {
    switch role {
    case .leader(let leader): !server.hasSpace || leader.isQuorumOutOfSpace(server)
    default: !server.hasSpace
    }
  }

  /// Whether this node leads, and no entry can commit until a follower has installed a snapshot.
  package var isQuorumWaitingForSnapshot: Bool {
    switch role {
    case .leader(let leader): leader.isQuorumWaitingForSnapshot(server)
    default: false
    }
  }

  /// Whether this node rejects growth because its cleaner cannot reclaim the promised space.
  package var isFullUntilCleanerResumes: Bool {
    guard server.isCleanerBlocked else { return false }
    var report = server.space
    report.assumeCleanerIsBlocked()
    return report.admission(of: .growth, bytes: report.stepBytes) == .full
  }

  /// Whether this node is a leader whose requests will have to wait unless it moves retained data.
  package var needsCleaning: Bool {
    switch role {
    case .leader(let leader): leader.needsCleaning(server)
    default: false
    }
  }

  /// The last entry that is both committed and locally durable.
  package var durableCommit: LogPosition? {
    server.log.position(at: min(server.log.commit, server.log.durable))
  }

  /// Whether this node is a member that has finished joining.
  ///
  /// A node that is being removed remains active until it knows that the removal is committed.
  public var isActiveMember: Bool { server.isActiveMember }

  /// See `ServerState.isVoter`.
  package var isVoter: Bool { server.isVoter }

  /// Returns a member's incarnation in the active configuration, or `nil` if `id` is not a member.
  public func incarnation(of id: NodeID) -> UID? { server.configuration[id]?.incarnation }

  /// The configuration at index 0, or `nil` if it has been compacted. It is empty if it is unknown.
  package var initialConfiguration: Configuration? {
    let base = server.log.configurations.base
    return base.index == 0 ? base.configuration : nil
  }

  /// The earliest committed configuration that this node knows, if it has the entire log. It can stand
  /// in for the initial one, because a quorum of it refuses its votes to a log that lacks it.
  package var earliestConfiguration: Configuration? {
    guard let initial = initialConfiguration else { return nil }
    return initial.members.isEmpty
      ? server.log.configurations.entries.first { $0.index <= server.log.commit }?.configuration
      : initial
  }

  /// Returns the position and configuration to record in a snapshot taken at `index`.
  ///
  /// Returns `nil` if no snapshot can be taken there, for example because `index` is not yet
  /// applied or precedes the compacted index.
  public func snapshotMetadata(at index: LogIndex) -> (LogPosition, ConfigurationEntry)? {
    let log = server.log
    // While a snapshot from the leader is being installed, do not allow a local snapshot at or
    // after its boundary, which could compact the log past that boundary.
    if let transfer = server.incomingTransfer, transfer.isInstalling,
      case .snapshot(let incoming) = transfer.file, index >= incoming.boundary.index
    {
      return nil
    }
    guard index > 0, index <= log.applied, let position = log.position(at: index) else {
      return nil
    }
    guard log.unknownConfigurations.ranges.allSatisfy({ $0.lowerBound > index }) else { return nil }
    let configuration = log.configurations.active(index)
    // A joining node may not have received a configuration yet.
    guard !configuration.configuration.members.isEmpty else { return nil }
    return (position, configuration)
  }
}
