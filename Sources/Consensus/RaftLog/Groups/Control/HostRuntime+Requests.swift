import Synchronization

// The requests of `GroupHost`. Each records its wish in the directory group, and then only watches, so
// that no change depends on its caller.
extension HostRuntime {
  /// Waits until `obstacle` returns nil. With `isLimited`, fails with its text after the request timeout.
  func wait(isLimited: Bool = true, _ obstacle: () async throws -> String?) async throws {
    let start = loop.now
    while let reason = try await obstacle() {
      let elapsed = loop.now - start
      guard !isLimited || elapsed < configuration.requestTimeout else {
        throw GroupError(.unavailable, reason)
      }
      try await pause(for: min(.milliseconds(2) + elapsed / 4, .milliseconds(500)))
    }
  }

  /// Returns the latest record that this host knows, or throws if the group has been deleted.
  private func record(of group: GroupIdentity) throws -> GroupRecord {
    guard let view = view(of: group) else { throw directoryFailure }
    guard let record = view.record, !record.isDeleted else {
      throw GroupError.unknownGroup(group.name)
    }
    return record
  }

  func currentRecord(named name: String, includesDeleted: Bool = false) async throws -> GroupRecord
  {
    try await catchUp()
    guard let record = try readDirectory({ $0.records[name] }), includesDeleted || !record.isDeleted
    else {
      throw GroupError.unknownGroup(name)
    }
    return record
  }

  // MARK: Replicas

  /// Returns the replica with this name, unless it is known to have been deleted.
  private func supervisor(named name: String) -> ReplicaSupervisor? {
    supervisors(named: name).last { supervisor in
      guard let view = view(of: supervisor.group) else { return !isForeign(supervisor.group) }
      return view.record.map { !$0.isDeleted && $0.involves(configuration.id) } ?? false
    }
  }

  private func isMoving(_ group: GroupIdentity) -> Bool {
    view(of: group)?.record.map { !$0.isSettled && !$0.leaving.isEmpty } ?? false
  }

  func openNode(named name: String) -> ClusterNode? {
    supervisor(named: name).flatMap { isMoving($0.group) ? nil : $0.servingNode }
  }

  func node(named name: String) async throws -> ClusterNode? {
    // The replica can leave while it starts, and another can take its name.
    for _ in 0..<3 {
      if supervisor(named: name) == nil {
        guard try await currentRecord(named: name).involves(configuration.id) else { return nil }
        directoryDidChange(name)
      }
      var node: ClusterNode?
      try await wait {
        guard let supervisor = supervisor(named: name) else { return nil }
        node = supervisor.servingNode
        guard node == nil else { return nil }
        try requireHealthy(supervisor)
        supervisor.expedite()
        return doubt ?? "group \(name) is still starting; a new one needs a majority of its members"
      }
      guard let node else { continue }
      // During a move, requests belong on the voters.
      guard isMoving(node.configuration.group!), let status = try? await node.status() else {
        return node
      }
      return status.configuration.configuration.isVoter(configuration.id) ? node : nil
    }
    throw GroupError(.unavailable, "group \(name) keeps changing; try again")
  }

  private func requireHealthy(_ supervisor: ReplicaSupervisor?) throws {
    guard let supervisor else { return }
    let (name, place) = (
      supervisor.group.name, "group \(supervisor.group.name) on host \(configuration.id)"
    )
    if supervisor.isDisabled {
      let cause = isRemoved ? ", because the host was removed" : ""
      throw GroupError(.replicaFailed, "\(place) is disabled\(cause); use another host")
    }
    guard let error = supervisor.failure else { return }
    throw GroupError(.replicaFailed, "\(place) has failed: \(error)", failures: [name: error])
  }

  // MARK: Groups

  static func validated(_ members: Set<NodeID>) throws -> [NodeID] {
    guard !members.isEmpty else {
      throw GroupError(.invalidRequest, "a group needs at least one member")
    }
    return members.sorted()
  }

  func create(_ name: String, on members: Set<NodeID>, from source: GroupRecord.Source? = nil)
    async throws -> GroupRecord
  {
    let hosts = try Self.validated(members)
    try await catchUp()
    var generation = try readDirectory { $0.records[name] }.flatMap {
      $0.isDeleted ? nil : $0.generation
    }
    if generation == nil, source == nil, let error = foreignReplica(named: name) {
      throw GroupError(.replicaFailed, "\(error)", failures: [name: error])
    }
    if generation == nil || source != nil {
      guard !members.contains(configuration.id) || budget.withLock({ $0.hasRoomForGroup }) else {
        throw GroupError(
          .diskFull,
          "\(configuration.directory) has no space for another group; delete data or add space")
      }
      let gap = hasCreatedGroup.load(ordering: .relaxed) ? nil : loop.nextRandom() >> 51
      generation = try await perform(
        .create(name, hosts: hosts, source: source, gap: gap), retries: true)
      hasCreatedGroup.store(true, ordering: .relaxed)
    }
    let group = GroupIdentity(name: name, generation: generation!)
    try await wait {
      let record = try record(of: group)
      guard record.groupID == nil else { return nil }
      return
        "group \(name) waits for a majority of hosts \(record.hosts), and has \(record.replicas.map(\.host))"
    }
    return try record(of: group)
  }

  func importGroup(_ name: String, from path: String, members: Set<NodeID>) async throws {
    guard !configuration.disabledGroups.contains(name) else {
      throw GroupError(.invalidRequest, "group \(name) is disabled on this host; enable it first")
    }
    try await catchUp()
    let group: GroupIdentity
    if let record = try readDirectory({ $0.records[name] }), !record.isDeleted {
      // Only a repetition of the call that has moved the directory can continue.
      guard record.source?.path == path, record.source?.replica.host == configuration.id,
        Set(record.hosts) == members,
        await hasNoOtherSource(at: path, than: record)
      else { throw GroupError.groupExists(name) }
      group = record.identity
    } else {
      group = try await create(name, on: members, from: readSource(at: path, for: name)).identity
    }
    try await wait(isLimited: false) {
      try requireHealthy(supervisor(of: group.generation))
      return try record(of: group).isSettled ? nil : ""
    }
  }

  private func hasNoOtherSource(at path: String, than record: GroupRecord) async -> Bool {
    let lane = LanePool.Lane(.capture, of: .directory, in: pool(for: .capture))
    let result = try? await lane.perform { [self] in
      // The directory can move while it is read.
      try (try? source(at: path, for: record.name)) == record.source
        || platform.directory(at: path, create: false) == nil
    }
    return result == true
  }

  private func readSource(at path: String, for name: String) async throws -> GroupRecord.Source {
    try await LanePool.Lane(.capture, of: .directory, in: pool(for: .capture)).perform { [self] in
      do {
        let source = try source(at: path, for: name)
        guard try !platform.canMove(path) else { return source }
        throw GroupError(
          .invalidRequest,
          "\(path) cannot be moved; name a writable directory, not a link, that has a writable "
            + "parent on the file system of \(configuration.directory)")
      } catch {
        throw GroupError(.invalidRequest, "\(error)")
      }
    }
  }

  func delete(_ name: String) async throws {
    let record = try await currentRecord(named: name, includesDeleted: true)
    if !record.isDeleted { try await change(record.identity, .delete, retries: true) }
    try await wait {
      try readDirectory { $0.record(of: record.identity) }.map {
        GroupError.deletionPending($0).message
      }
    }
  }

  func changeMembers(of name: String, _ change: GroupDirectory.Change, isWanted: ([NodeID]) -> Bool)
    async throws
  {
    let group = try await currentRecord(named: name).identity
    try await self.change(group, change, retries: true)
    try await wait(isLimited: false) {
      let record = try record(of: group)
      guard isWanted(record.hosts) else {
        throw GroupError(.unavailable, "another request has moved group \(name) to \(record.hosts)")
      }
      let isLeaving = !record.involves(configuration.id) && supervisor(of: group.generation) != nil
      return record.isSettled && !isLeaving ? nil : ""
    }
  }

  // MARK: Hosts

  func changeHosts(_ command: GroupDirectory.Command) async throws {
    try await catchUp()
    try await perform(command, retries: true)
    try await wait {
      let record = try record(of: .directory)
      guard !record.isSettled else { return nil }
      // Another host that never became a voter must not block its own replacement.
      if case .addHost(let host) = command, let status = try? await directoryNode().status(),
        status.configuration.index <= status.commit,
        status.configuration.configuration[host.id]?.suffrage == .voter
      {
        return nil
      }
      return
        "the hosts are changing to \(record.hosts), of which \(record.hosts.filter(network.isUp)) "
        + "are reachable; start a new host with joinsCluster and an empty directory, or remove it"
    }
  }

  /// An operator stops a removed host, so the others must be a quorum without it.
  func removeHost(_ host: NodeID) async throws {
    try await catchUp()
    try await wait {
      let (hosts, loads) = (try readDirectory { $0.hosts.map(\.id) }, network.loads)
      let down = hosts.filter { $0 != configuration.id && loads[$0]?.hasDirectoryLeader != true }
      guard hosts.contains(host), !down.contains(host), down.count >= hosts.count / 2 else {
        return nil
      }
      return
        "without host \(host), too few of the hosts \(hosts) would work; first start, repair or "
        + "remove hosts \(down)"
    }
    try await changeHosts(.removeHost(host))
  }

  func drain(_ host: NodeID, to target: NodeID?) async throws {
    try await catchUp()
    let unreachable = try readDirectory { $0.hosts.map(\.id) }.filter { !network.isUp($0) }
    try await perform(.drain(host, to: target, unreachable: unreachable), retries: true)
    try await wait(isLimited: false) {
      let directory = try readDirectory { $0 }
      if directory.hosts.contains(where: { $0.id == host && !$0.isDraining }) {
        throw GroupError(.unavailable, "another request has ended the drain of host \(host)")
      }
      let isMoving = directory.records.contains {
        $0 != "" && !$1.isDeleted && ($1.involves(host) || $1.vacated?.contains(host) == true)
      }
      return isMoving ? "" : nil
    }
  }
}
