import Logging
import Raft

// The leader of each group changes its members until they match the record. It adds voters before it
// removes any, and reports the result, after which the hosts that have left delete their replicas.
extension ReplicaSupervisor {
  private enum Step {
    case change(ClusterChange)
    /// A member or the archive is catching up, or a change has yet to commit.
    case wait(for: NodeID?)
    case requestPreparation(archived: LogIndex)
    case resign, prepare
    case settle(LogIndex)
  }

  func reconcileMembers() async throws {
    if let openNode, !openNode.leadershipPublisher.current.isLeader,
      let record = runtime.view(of: group)?.record, record.awaits(localID)
    {
      try await prepareRemoval(on: openNode, for: record)
    }
    guard let node, case let view = node.leadershipPublisher.current, view.isLeader,
      let (step, record) = try await nextStep(of: node, in: view.term)
    else { return }
    // A host that cannot take its copies must not delay the moves to others.
    let ticket = Gate.Ticket()
    var target = localID
    if case .change(.add(let address, _, _)) = step { target = address.id }
    if case .wait(let host?) = step { target = host }
    if group == .directory { ticket.succeed(()) }
    queuedChange = (ticket, record.revision)
    defer { queuedChange = nil }
    try await runtime.changes(on: target).pass(ticket) {
      guard isWanted(record.revision) else { return }
      while true {
        // With these reads, the record is at least as new as any that an earlier leader has used.
        _ = try await node.preparedRuntime.attemptLinearizableRead()
        try await runtime.catchUp()
        guard let (step, record) = try await nextStep(of: node, in: view.term) else { return }
        switch step {
        case .change(let change):
          if case .add(let address, _, _) = change { lastCandidate = address.id }
          try await node.preparedRuntime.changeCluster(change, in: view.term)
        case .requestPreparation(let index):
          try await runtime.change(group, .prepare(revision: record.revision, archived: index))
        case .prepare: try await prepareRemoval(on: node, for: record)
        case .resign: try await transferLeadership { record.hosts.contains($0.id) }
        case .wait: try await runtime.pause(for: runtime.electionTimeout / 15)
        case .settle(let index):
          try await runtime.change(
            group, .settle(record.replicas, revision: record.revision, index: index))
        }
      }
    }
  }

  /// Reports that a replica that stays is intact, or that one that leaves has nothing to archive.
  private func prepareRemoval(on node: ClusterNode, for record: GroupRecord) async throws {
    if record.hosts.contains(localID) {
      guard let report = try await scrub(node, for: record.revision) else { return }
      if let file = report.corruptFiles.first { throw GroupError(.replicaFailed, file) }
    } else if node.configuration.archive != nil,
      try await !node.preparedRuntime.handOverArchive(seeing: record.archivedIndex ?? 0)
    {
      throw GroupError(.unavailable, "the archive may need entries of this replica")
    }
    try await runtime.change(group, .prepared(localID, revision: record.revision))
  }

  /// A read can hang, so this returns nil as soon as the result is no longer needed.
  private func scrub(_ node: ClusterNode, for revision: Int) async throws -> ScrubReport? {
    try await withThrowingTaskGroup(of: ScrubReport?.self) { [self] tasks in
      tasks.addTask { try await node.scrub() }
      tasks.addTask { [self] in
        try await runtime.wait(isLimited: false) {
          isWanted(revision) && runtime.view(of: group)?.record?.awaits(localID) == true ? "" : nil
        }
        return nil
      }
      defer { tasks.cancelAll() }
      return try await tasks.next()!
    }
  }

  /// Returns whether the node runs, and the group's record still has this revision.
  func isWanted(_ revision: Int) -> Bool {
    let record = runtime.view(of: group)?.record
    return record?.revision == revision && record?.isDeleted == false && openNode != nil
  }

  /// Returns nil if nothing can be done until the record, a link or the leader changes.
  private func nextStep(of node: ClusterNode, in term: Term) async throws -> (Step, GroupRecord)? {
    guard let record = runtime.view(of: group)?.record, !record.isDeleted,
      let status = try await node.status(), status.role == .leader, status.term == term
    else { return nil }
    let archive = record.leaving.isEmpty ? nil : try await node.storage()?.archive
    let (step, index) = (nextStep(from: status, archive, to: record), status.configuration.index)
    let settles = if case .settle? = step { true } else { false }
    // A move can last for long, during which an old copy of a sole voter must not start.
    if !settles, !record.isSettled, group != .directory, index > record.settledIndex,
      index <= status.commit
    {
      try await runtime.change(group, .advance(index))
    }
    return step.map { ($0, record) }
  }

  private func nextStep(from status: Status, _ archive: ArchiveStatus?, to record: GroupRecord)
    -> Step?
  {
    let (members, isUp) = (status.configuration.configuration, runtime.network.isUp)
    let responsive = status.peers.filter(\.isResponsive).map(\.id).filter(isUp)
    // Only an outage that this leader has seen in full counts.
    if gapWait?.term != status.term || gapWait?.revision != record.revision
      || record.leaving.contains(where: { responsive.contains($0) && record.awaits($0) })
    {
      gapWait = nil
    }
    guard status.configuration.index <= status.commit else { return .wait(for: nil) }
    let unwanted = status.members.filter { !record.hosts.contains($0.id) }
    // A host cannot enroll its replica of the directory group, so its heartbeats identify that.
    let lost = status.members.filter {
      let current =
        group == .directory
        ? runtime.network.loads[$0.id]?.directoryIncarnation
        : record.incarnation(on: $0.id)?.uid.high
      return ![nil, 0, $0.incarnation.high].contains(current)
    }
    if let member = (lost + unwanted.filter { !$0.suffrage.votes }).first {
      return member.id == localID ? nil : .change(.remove(member.id))
    }
    let missing = record.hosts.filter { !members.isVoter($0) }
    let ready = missing.filter {
      isUp($0) && (group == .directory || record.incarnation(on: $0) != nil)
    }
    let candidates = ready.filter { members[$0]?.suffrage != .joining }
    if let host = candidates.first(where: { $0 > lastCandidate }) ?? candidates.first {
      return .change(.add(GroupSessions.address(of: host), as: .joining, replacing: nil))
    }
    guard missing.isEmpty else { return ready.isEmpty ? nil : .wait(for: ready[0]) }
    // Only a leader that stays removes voters, because it knows which entries the archive needs.
    guard record.hosts.contains(localID) else { return .resign }
    let others = unwanted.map(\.id)
    if let host = others.first(where: { !responsive.contains($0) }) ?? others.first {
      // The voters that leave may have the only copies of the entries before this log.
      let archived = archive?.restorePoints?.upperBound ?? 0
      guard archive == nil || archived >= status.compacted else { return .wait(for: nil) }
      guard record.prepared != nil else { return .requestPreparation(archived: archived) }
      guard !record.awaits(localID) else { return .prepare }
      // An archive that starts with this log may be another store than theirs.
      let mayLackEntries = archive.map {
        $0.gapCount > 0 || $0.restorePoints?.lowerBound ?? 0 >= max(status.compacted, 1)
      }
      let uploaders = mayLackEntries == true ? others.filter(responsive.contains) : []
      guard !(record.hosts + uploaders).contains(where: record.awaits) else {
        return .wait(for: nil)
      }
      // A voter that is only restarting can still fill a gap.
      if archive?.gapCount ?? 0 > 0, others.contains(where: record.awaits) {
        if gapWait == nil {
          gapWait = (status.term, record.revision, runtime.loop.now + .seconds(300))
          runtime.loop.execute(after: .seconds(301)) { [weak self] in self?.signal() }
          runtime.logger(for: group).warning(
            "move waits up to 5 minutes for an old member to fill a gap in the archive",
            metadata: ["members": "\(others.filter(record.awaits))"])
        }
        // A host's link comes up before its replica responds.
        let isReturning = others.contains { isUp($0) && record.awaits($0) }
        if runtime.loop.now < gapWait!.end { return isReturning ? .wait(for: nil) : nil }
      }
      return .change(.remove(host))
    }
    return record.isSettled ? nil : .settle(status.configuration.index)
  }
}
