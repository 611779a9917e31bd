import Raft

/// The state of the directory group: the hosts, and the record of each group.
///
/// Invariants:
/// - A generation is used once. Only its record or its tombstone lets a host delete a replica, because
///   this state may have been rolled back.
/// - A name is free again only once the replicas of its last group cannot form a quorum.
/// - A host that is not draining remains, and the ID of a removed host is never used again.
struct GroupDirectory: Codable, Sendable {
  struct Host: Codable, Equatable, Sendable {
    let id: NodeID
    var address: String
    var isDraining = false
  }

  enum Command: Codable, Sendable {
    case initialize(hosts: [Host], tag: UInt32)
    /// A host has a group that is newer than this state.
    case skip(serial: UInt64)
    case addHost(Host)
    case drain(NodeID, to: NodeID?, unreachable: [NodeID])
    case removeHost(NodeID)
    /// A random `gap` in the serials keeps a state that was rolled back from repeating a generation.
    case create(String, hosts: [NodeID], source: GroupRecord.Source?, gap: UInt64?)
    case change(String, generation: UInt64, Change)
  }

  enum Change: Codable, Sendable {
    case place([NodeID])
    case move(from: NodeID, to: NodeID)
    case delete
    /// A host has a new data directory.
    case enroll(GroupRecord.Replica, replacing: GroupRecord.ID?, revision: Int)
    /// The enrolled hosts stop waiting for the others.
    case found
    /// A leader asks the hosts to prepare for the removal of voters, and they answer.
    case prepare(revision: Int, archived: LogIndex)
    case prepared(NodeID, revision: Int)
    /// A leader has committed a configuration on the way to the wanted one.
    case advance(LogIndex)
    /// A leader has committed the wanted configuration.
    case settle([GroupRecord.Replica], revision: Int, index: LogIndex)
    /// A host has an unlisted replica, which it deletes once the group has settled again.
    case confirm
    /// The importing host has moved the source into place.
    case takeSource
    /// A host has deleted its replica of a deleted group.
    case drop(NodeID)
  }

  private(set) var hosts: [Host] = []
  private(set) var removedHosts: [NodeID] = []
  /// The removed hosts that may still be voters of the directory group, or nil if there are none.
  private var leavingHosts: [NodeID]?
  /// The record of the directory group itself has the empty name.
  private(set) var records: [String: GroupRecord] = [:]
  /// See `GroupIdentity.serial`.
  private(set) var lastSerial: UInt64 = 0
  /// The generations of the last `tombstonesMax` deleted groups, or nil if there are none.
  private var tombstones: [UInt64]?
  private static let tombstonesMax = 16_384
  /// Unused, but older snapshots have it.
  private var forgotten: [ClosedRange<UInt64>]?

  /// The removed hosts that can be stopped.
  var releasedHosts: [NodeID] { removedHosts.filter { leavingHosts?.contains($0) != true } }

  func record(of group: GroupIdentity) -> GroupRecord? {
    records[group.name].flatMap { $0.generation == group.generation ? $0 : nil }
  }

  /// Whether the group is known to be from another cluster.
  func isForeign(_ group: GroupIdentity) -> Bool {
    group != .directory && !hosts.isEmpty && group.serial >> 32 != lastSerial >> 32
  }

  func hasIssued(_ group: GroupIdentity) -> Bool {
    record(of: group) != nil || tombstones?.lastIndex(of: group.generation) != nil
  }

  /// The application's groups, oldest first.
  var groups: [GroupRecord] {
    records.values.filter { $0.generation != 0 }.sorted { $0.generation < $1.generation }
  }

  /// Changes nothing if it throws.
  mutating func apply(_ command: Command) throws(GroupError) {
    switch command {
    case .initialize(let initial, let tag):
      guard hosts.isEmpty else { return }
      (hosts, lastSerial) = (initial, UInt64(tag) << 32)
      records[""] = GroupRecord(name: "", generation: 0, hosts: hosts.map(\.id))
    case .skip(let serial):
      guard serial > lastSerial else { return }
      // Hosts that are down may have even newer ones.
      lastSerial = serial + 1 << 20
    case .addHost(let host):
      guard !removedHosts.contains(host.id) else {
        throw GroupError(.invalidRequest, "host \(host.id) was removed; use a new ID")
      }
      hosts = (hosts.filter { $0.id != host.id } + [host]).sorted { $0.id < $1.id }
    case .drain(let host, let target, let unreachable):
      try drain(host, to: target, avoiding: unreachable)
    case .removeHost(let host): try remove(host)
    case .create(let name, let members, let source, let gap):
      try create(name, on: members, from: source, gap: gap ?? 0)
    case .change(let name, let generation, let change):
      guard var record = record(of: GroupIdentity(name: name, generation: generation)) else {
        throw .unknownGroup(name)
      }
      try apply(change, to: &record)
      store(record)
    }
    let ids = hosts.map(\.id)
    records[""]?.hosts = ids
    if records[""]?.isSettled == true { leavingHosts = nil }
  }

  // MARK: Groups

  private mutating func create(
    _ name: String, on members: [NodeID], from source: GroupRecord.Source?, gap: UInt64
  )
    throws(GroupError)
  {
    if let record = records[name] {
      if record.isDeleted { throw .deletionPending(record) }
      if source != nil { throw .groupExists(name) }
      return
    }
    try requireUsable(members)
    lastSerial += 1 + gap
    let generation = GroupIdentity(name: name, serial: lastSerial).generation
    var record = GroupRecord(name: name, generation: generation, hosts: members)
    if let source {
      (record.source, record.groupID, record.replicas) = (source, source.groupID, [source.replica])
    }
    store(record)
  }

  private func apply(_ change: Change, to record: inout GroupRecord) throws(GroupError) {
    switch change {
    case .delete: record.isDeleted = true
    case .drop(let host): if record.isDeleted { record.replicas.removeAll { $0.host == host } }
    case _ where record.isDeleted: throw .unknownGroup(record.name)
    case .place(let members):
      try requireUsable(members.filter { !record.hosts.contains($0) })
      for host in record.hosts
      where !members.contains(host) && record.vacated?.contains(host) != true {
        guard record.groupID == nil || record.incarnation(on: host) == nil else { continue }
        record.vacated = (record.vacated ?? []) + [host]
      }
      record.hosts = members
    case .move(let old, let new):
      guard record.hosts.contains(old) != record.hosts.contains(new),
        hosts.contains(where: { $0.id == old })
      else {
        throw GroupError(
          .invalidRequest,
          "cannot move group \(record.name) from host \(old) to host \(new), because its members "
            + "are \(record.hosts); move it from a member to another host")
      }
      try apply(.place(record.hosts.map { $0 == old ? new : $0 }.sorted()), to: &record)
    case .enroll(let replica, let previous, let revision):
      guard revision == record.revision, record.involves(replica.host),
        previous == record.incarnation(on: replica.host)
      else { return }
      record.replicas = (record.replicas.filter { $0.host != replica.host } + [replica])
        .sorted { $0.host < $1.host }
      record.isSettled = false
      if record.replicas.count == record.hosts.count { try apply(.found, to: &record) }
    case .found:
      guard record.groupID == nil, record.replicas.count > record.hosts.count / 2 else { return }
      record.founders = record.replicas
      record.groupID = (try? Configuration(record.foundingMembers)).map {
        GroupRecord.ID(UID(initialConfiguration: $0))
      }
      record.isSettled = record.replicas.count == record.hosts.count
    case .prepare(let revision, let archived):
      guard revision == record.revision else { return }
      (record.prepared, record.archivedIndex) = ([], archived)
    case .prepared(let host, let revision):
      if revision == record.revision, record.awaits(host) { record.prepared?.append(host) }
    case .advance(let index): record.settledIndex = max(record.settledIndex, index)
    case .takeSource: record.hasTakenSource = true
    case .confirm: (record.revision, record.isSettled) = (record.revision + 1, false)
    case .settle(let replicas, let revision, let index):
      guard revision == record.revision, replicas == record.replicas else { return }
      record.replicas = replicas.filter { record.hosts.contains($0.host) }
      (record.isSettled, record.settledIndex, record.source) = (true, index, nil)
    }
  }

  private mutating func store(_ new: GroupRecord) {
    var record = new
    if record.groupID == nil { record.replicas.removeAll { !new.hosts.contains($0.host) } }
    records[record.name] = record.isRetired ? nil : record
    guard record.isRetired else { return }
    tombstones = (tombstones ?? []).suffix(Self.tombstonesMax - 1) + [record.generation]
  }

  // MARK: Hosts

  private var usableHosts: [NodeID] { hosts.filter { !$0.isDraining }.map(\.id) }

  private func requireUsable(_ members: [NodeID]) throws(GroupError) {
    guard let host = members.first(where: { !usableHosts.contains($0) }) else { return }
    throw GroupError(
      .invalidRequest,
      "host \(host) is unknown or drained; add it, or use hosts from \(usableHosts)")
  }

  private func indexOfLeaving(_ host: NodeID) throws(GroupError) -> Int {
    guard let i = hosts.firstIndex(where: { $0.id == host }), usableHosts != [host] else {
      throw GroupError(
        .invalidRequest, "host \(host) is unknown or the last one; the hosts are \(hosts.map(\.id))"
      )
    }
    return i
  }

  private mutating func drain(_ host: NodeID, to target: NodeID?, avoiding unreachable: [NodeID])
    throws(GroupError)
  {
    guard !removedHosts.contains(host) else { return }
    let i = try indexOfLeaving(host)
    let targets = target.map { [$0] } ?? usableHosts.filter { !unreachable.contains($0) }
    try requireUsable(targets)
    var (counts, moved) = ([NodeID: Int](), [GroupRecord]())
    for member in records.values.lazy.flatMap(\.hosts) { counts[member, default: 0] += 1 }
    for var record in groups where record.hosts.contains(host) && !record.isDeleted {
      let candidates = targets.filter { !record.hosts.contains($0) }
      guard let new = candidates.min(by: { counts[$0] ?? 0 < counts[$1] ?? 0 }) else {
        throw GroupError(
          .invalidRequest,
          "no host can take group \(record.name), whose members are \(record.hosts); add a host, or "
            + "reduce its members")
      }
      counts[new, default: 0] += 1
      try apply(.move(from: host, to: new), to: &record)
      moved.append(record)
    }
    hosts[i].isDraining = true
    for record in moved { store(record) }
  }

  private mutating func remove(_ host: NodeID) throws(GroupError) {
    guard !removedHosts.contains(host) else { return }
    let (i, involved) = (try indexOfLeaving(host), groups.filter { $0.involves(host) })
    if let record = involved.first(where: { !$0.isDeleted }) {
      throw GroupError(
        .invalidRequest, "host \(host) is a member of group \(record.name); drain the host first")
    }
    for var record in involved {
      try apply(.drop(host), to: &record)
      store(record)
    }
    hosts.remove(at: i)
    removedHosts.append(host)
    leavingHosts = (leavingHosts ?? []) + [host]
  }
}
