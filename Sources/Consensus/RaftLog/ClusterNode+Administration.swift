public import Raft

extension ClusterNode {
  // MARK: Status

  /// Returns the node's Raft status, or `nil` while it is bootstrapping, joining or recovering.
  public func status() async throws(ReplicatedLogError) -> Status? {
    try await request(nil) { (runtime) throws(ReplicatedLogError) in
      try await runtime.status()
    }
  }

  /// This node's view of the leader: the current value, followed by each change.
  ///
  ///     for await state in node.leadership { health.isLeader = state.isLeader }
  public var leadership: LeadershipUpdates { LeadershipUpdates(node: self) }

  /// Returns the log's disk usage, or `nil` while the node is bootstrapping, joining or recovering.
  public func storage() async throws(ReplicatedLogError) -> StorageStatus? {
    try await request(nil) { (runtime) throws(ReplicatedLogError) in
      try await runtime.storage()
    }
  }

  // MARK: Membership

  /// Adds a node that becomes a voter once it has applied the log. Call this on the leader.
  ///
  /// Until then, `status()` lists the node as `joining`, and it counts toward no quorum. If its
  /// state machine fails or hangs, it stays so until it is repaired or removed.
  ///
  /// The new node must be running with `NodeConfiguration.join` set to members of this cluster.
  /// If the node is already a member and `old` is `nil`, only its address is updated.
  ///
  /// - Parameters:
  ///   - id: The ID of the node.
  ///   - address: Its `HOST:PORT` address.
  ///   - old: A member to remove at the moment when the new node becomes a voter.
  /// - Returns: The position of the committed configuration entry. The node may still be catching
  ///   up.
  /// - Throws: The errors of `change`. Also `invalidRequest` if the node does not identify itself
  ///   at its address within five seconds, or does not support the active version.
  @discardableResult
  public func add(
    _ id: NodeID, at address: String, replacing old: NodeID? = nil
  ) async throws(ReplicatedLogError) -> LogPosition {
    try await request("add") { (runtime) throws(ReplicatedLogError) in
      try await runtime.changeCluster(
        .add(PeerAddress(id, at: address), as: .joining, replacing: old))
    }
  }

  /// Adds a node that receives the log but does not vote until promoted. Call this on the leader.
  ///
  /// - Parameters:
  ///   - id: The ID of the node, which must be running with `NodeConfiguration.join` set.
  ///   - address: Its `HOST:PORT` address.
  /// - Returns: The position of the committed configuration entry.
  /// - Throws: The errors of `add`.
  @discardableResult
  public func addLearner(_ id: NodeID, at address: String) async throws(ReplicatedLogError)
    -> LogPosition
  {
    try await request("addLearner") { (runtime) throws(ReplicatedLogError) in
      try await runtime.changeCluster(
        .add(PeerAddress(id, at: address), as: .learner, replacing: nil))
    }
  }

  /// Makes a learner a voter once it has applied the log. Call this on the leader.
  ///
  /// - Parameter learner: The ID of the learner.
  /// - Returns: The position of the committed configuration entry that requests the promotion. The
  ///   learner may not be a voter yet.
  /// - Throws: The errors of `change`.
  @discardableResult
  public func promote(_ learner: NodeID) async throws(ReplicatedLogError) -> LogPosition {
    try await request("promote") { (runtime) throws(ReplicatedLogError) in
      try await runtime.changeCluster(.promote(learner))
    }
  }

  /// Removes a member. Call this on the leader, which may remove itself.
  ///
  /// First `scrub` the remaining voters, because they cannot be repaired from a removed node.
  /// Stop the removed node afterwards. Writes that are in flight when a leader removes itself can
  /// fail with `unknownOutcome`. To avoid that, transfer its leadership first.
  ///
  /// - Parameter member: The ID of the voter or learner to remove.
  /// - Returns: The position of the committed configuration entry.
  /// - Throws: The errors of `change`.
  @discardableResult
  public func remove(_ member: NodeID) async throws(ReplicatedLogError) -> LogPosition {
    try await request("remove") { (runtime) throws(ReplicatedLogError) in
      try await runtime.changeCluster(.remove(member))
    }
  }

  /// Changes several members at once. Call this on the leader.
  ///
  /// Unlike `add`, this method does not contact new members to verify their identity and version.
  /// A node that the change makes a voter must be a learner, and has five seconds to apply the
  /// current log.
  ///
  /// - Parameter change: The change to propose.
  /// - Returns: The position of the committed configuration entry.
  /// - Throws: `notLeader` on a follower. `invalidRequest` if the change is invalid, a new voter is
  ///   behind or another change is pending. `unknownOutcome` if the node cannot determine whether
  ///   it was committed.
  @discardableResult
  public func change(_ change: MembershipChange) async throws(ReplicatedLogError) -> LogPosition {
    try await request("change") { (runtime) throws(ReplicatedLogError) in
      try await runtime.changeCluster(.reconfigure(change))
    }
  }

  /// Transfers leadership to another voter and waits until that voter is the leader.
  ///
  /// Call this on the leader. See the Raft dissertation, section 3.10. Requests on all nodes wait
  /// for the new leader, and only those that are fenced by the old term fail. That holds if
  /// the nodes respond about as quickly as they did before the transfer.
  ///
  /// - Parameter target: The ID of the voter that should become the leader.
  /// - Throws: `notLeader` on a follower. `invalidRequest` if the target is not another voter.
  ///   `unknownOutcome` if the target did not take over in time or another node was elected. The
  ///   target may still take over, and this node may have stepped down.
  public func transferLeadership(to target: NodeID) async throws(ReplicatedLogError) {
    try await request("transferLeadership") { (runtime) throws(ReplicatedLogError) in
      try await runtime.transferLeadership(to: target)
    }
  }

  // MARK: Maintenance

  /// Takes a snapshot of this node's state, which allows the log to be compacted. Retained entries
  /// are kept. The node also takes snapshots automatically; see `NodeOptions.snapshots`.
  ///
  /// - Returns: The index of the last entry in the snapshot.
  /// - Throws: `storage` if the state could not be captured or the snapshot could not be stored.
  @discardableResult
  public func takeSnapshot() async throws(ReplicatedLogError) -> LogIndex {
    try await request("takeSnapshot") { (runtime) throws(ReplicatedLogError) in
      try await runtime.takeSnapshot()
    }
  }

  /// Verifies this node's entire log on disk and repairs corrupt data from its peers.
  ///
  /// Returns when all checks and repair attempts have finished. The node also scrubs periodically;
  /// see `NodeOptions.scrubCycle`.
  ///
  /// - Returns: A report of the scrub. Corruption that could not be repaired does not cause an
  ///   error, so check `ScrubReport.corruptFiles`.
  /// - Throws: `overloaded` if a file could not be checked, for example for lack of descriptors.
  @discardableResult
  public func scrub() async throws(ReplicatedLogError) -> ScrubReport {
    try await request("scrub") { (runtime) throws(ReplicatedLogError) in
      try await runtime.scrub()
    }
  }

  /// Compares the states of all members while the cluster runs. Call this on any member.
  ///
  /// The node appends an entry, and each member hashes its state at that entry in the background:
  /// the state machine's `digest()`, the idempotency keys and the retained entries. The call waits
  /// for a member until it has been silent for 5 seconds, or has made no progress for a minute.
  /// A member that was removed or has no leader answers with that reason.
  /// Calls that arrive during a comparison share the next one.
  ///
  /// A difference stops no node. The members log it, and report it in `Status.differingReplicas`
  /// and the metric `raftlog.differing_replicas`.
  ///
  /// - Returns: The members that agree, differ or did not answer. Neither of the last two causes an
  ///   error, so check `ReplicaComparison.isConsistent`.
  /// - Throws: `invalidRequest` if this node's state machine does not implement `digest()`.
  ///   `notLeader`, `unknownOutcome`, `overloaded` or `storage` if the entry could not be appended.
  ///   It is always safe to try again.
  public func verifyReplicas() async throws(ReplicatedLogError) -> ReplicaComparison {
    try await request("verifyReplicas") { (runtime) throws(ReplicatedLogError) in
      try await runtime.verifyReplicas()
    }
  }
}
