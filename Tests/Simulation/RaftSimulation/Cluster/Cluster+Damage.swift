import LogFormat
import Raft
import RaftNode
import SimulatedIO
import SimulatedStorage

// Injects disk damage, and determines from the true state of all members whether the cluster must
// recover from it without an operator. It must, except in these cases:
//
// - A destroyed entry has no intact copy on an available member, and there is no quorum of members
//   that may campaign and whose logs do not contain the entry. A compacted entry counts as not
//   contained. A member may not campaign if it has a loss record, or cannot repair an entry that
//   may be a configuration.
// - Justified loss records, lost configurations or replaced disks prevent an election.
// - The only member of a cluster has lost data.
//
// Such a run must still be safe, and counts as blocked by data loss. The simulator does not inject
// the faults that Durability.md lists as undetectable. It also does not resize or delete a file
// that a running node writes to, or damage a snapshot that is being restored.
extension Cluster {
  enum DamageScope {
    /// Any damage to any files.
    case files
    /// A bit flip in the payload of each of these entries.
    case entries([LogIndex])
  }

  // MARK: Injection

  /// Whether new damage may exceed the recovery guarantees.
  var mayDamageQuorum: Bool { faultsEnabled && steps >= plan.quorumDamageStep ?? .max }

  /// Damages `member`, the leader, a random subset of the members, or all of them.
  func damageDisks(_ member: SimulatedMember, _ bits: UInt64) {
    members.forEach(clearDamageIfRecovered)
    var victims: [(member: SimulatedMember, scope: DamageScope)]
    switch bits % 8 {
    case 0: victims = members.map { ($0, .files) }
    case 1: victims = members.filter { bits >> (32 + $0.id) & 1 == 0 }.map { ($0, .files) }
    case 2 where mayDamageQuorum && bits >> 48 % 2 == 0:
      // One entry is beyond repair, and each member loses another that its peers still have.
      let last = oracle.commit
      victims = members.map {
        ($0, .entries(Set([bits >> 32 % 24, $0.id * 3]).map { last - min(last, $0) }.sorted()))
      }
    case 2:
      // Adjacent entries are often in the same batch.
      let last = oracle.commit - min(oracle.commit, bits >> 32 % 8)
      victims = members.map { ($0, .entries([last - min(last, $0.id % (2 + bits >> 40 % 3))])) }
    case 3:
      let holders = members.filter { $0.observation.durable > oracle.commit }
      victims = holders.map { ($0, .entries([oracle.commit + 1])) }
    case 4: victims = [(leader ?? member, .files)]
    case 5 where mayDamageQuorum: return blackout(weakDirectory: false, withGarbage: true)
    default: victims = [(member, .files)]
    }
    victims.removeAll { !$0.member.isUp || $0.member.isHalted || $0.member.damage != nil }
    // A node outside the cluster has little data and no peers, so it is rarely worth damaging.
    if bits >> 56 % 8 > 0 { victims.removeAll { !$0.member.node.isActiveMember } }
    for (victim, scope) in victims {
      switch bits >> 8 % 5 {
      case 0: crash(victim) { kill($0) }
      case 1: crash(victim) { cutPower($0, weakDirectory: false, withGarbage: false) }
      case 2:
        victim.damageAtExit = scope
        close(victim)
        continue
      default: break
      }
      injectDamage(scope, into: victim)
    }
  }

  /// Makes a few attempts to find detectable damage that the plan permits, and applies it.
  func injectDamage(_ scope: DamageScope, into member: SimulatedMember) {
    let applied = member.isUp ? member.stateMachine.applied : nil
    guard faultsEnabled, member.damage == nil,
      let target = DamageTarget(member.disk.state, applied: applied)
    else { return }
    let state = member.disk.state
    let discardsTail =
      member.wasSoleVoter && (state.votes + state.synced.votes).contains(where: \.isSoleVoter)
    for _ in 0..<3 {
      let changes =
        switch scope {
        case .files:
          target.randomDamage(earlier: random.pick(from: member.earlierDisks), using: &random)
        case .entries(let indices): target.damage(toEntries: indices, using: &random)
        }
      guard !changes.isEmpty, let damage = target.assess(changes),
        !(damage.hasAmbiguousTail && discardsTail)
      else { continue }
      // Each replaced node weakens the cluster for the rest of the run.
      if Set(changes.map(\.file)).isSuperset(of: VoteFile.names), random.next() % 4 > 0 { continue }
      member.damage = damage
      guard mayDamageQuorum || canRecover(member) else {
        member.damage = nil
        continue
      }
      for change in changes {
        change.apply(to: &member.disk.state)
        report.count(ClusterFault(change.kind))
        trace(member, "damage: \(change)")
      }
      do {
        try ReaderOracle.sample(member.disk.state, every: 16)
      } catch {
        oracle.recordViolation("node \(member.id): \(error)\(member.damageSummary)")
      }
      recordCoverage(of: damage, on: member)
      member.damagedBoot = member.isUp ? member.boot : member.boot - 1
      return
    }
  }

  /// Returns whether a quorum loses no data and all destroyed entries can be replaced.
  private func canRecover(_ member: SimulatedMember) -> Bool {
    (!member.mayHaveLossRecord || hasIntactQuorum(without: member))
      && !members.contains { hasIrreplaceableEntry($0, in: $0.configuration) }
  }

  /// Returns whether the peers of `member` that cannot have lost data form a quorum.
  func hasIntactQuorum(without member: SimulatedMember) -> Bool {
    isQuorum(of: member.configuration) { $0 !== member && !$0.mayHaveLossRecord }
  }

  private func recordCoverage(of damage: DamageAssessment, on member: SimulatedMember) {
    report.reach(member.isUp ? .damagedWhileRunning : .damagedWhileStopped)
    if member.isClosing, !member.isUp { report.reach(.damagedAfterClose) }
    if member.damagedBoot != nil { report.reach(.damagedAgain) }
    if Set(damage.changes.map(\.file)).isSuperset(of: ManifestHeader.names) {
      report.reach(.bothManifestsDamaged)
    }
    if damage.destroyedEntries.contains(where: { $0.index > oracle.commit }) {
      report.reach(.uncommittedEntryDestroyed)
    }
    let peers = availableMembers(of: member.configuration)
    if peers.count >= 3, peers.allSatisfy({ $0.damage?.destroyedEntries.isEmpty == false }) {
      report.reach(.entriesDestroyedEverywhere)
    }
  }

  // MARK: Recovery

  /// Forgets a member's damage once it has no loss record and all of its files are intact. The
  /// damage then no longer justifies any failure, and the member can be damaged again.
  func clearDamageIfRecovered(_ member: SimulatedMember) {
    guard let damage = member.damage, member.isUp, !member.isHalted,
      member.observation.lossRecord == nil, !member.observation.hasDurableLossRecord,
      !member.node.hasUnknownConfiguration
    else { return }
    let (state, snapshotIndex) = (member.disk.state, member.node.snapshotIndex)
    if snapshotIndex == nil, damage.changes.contains(where: { SnapshotName($0.file) != nil }) {
      return
    }
    // A file whose end was overwritten can pass the scan below. It is still damaged, because the
    // running node will append after the lost data.
    if member.damagedBoot == member.boot, damage.changes.contains(where: { $0.remains(in: state) })
    {
      return
    }
    guard state.synced.firstCorruption(group: group, snapshotIndex: snapshotIndex) == nil else {
      return
    }
    member.damage = nil
    report.reach(.recoveredFromDamage)
  }

  /// Returns whether the member's log has a destroyed entry that the cluster is not required to
  /// recover. This means that no peer has an intact copy, and that too few members lack the entry
  /// to elect a leader without it.
  ///
  /// The member's own configuration may be uncommitted. The peers cannot receive it while an earlier
  /// entry is unreadable, so the entry must also be replaceable in the last applied configuration.
  func hasIrreplaceableEntry(_ member: SimulatedMember) -> Bool {
    [member.configuration, oracle.appliedConfiguration].contains {
      hasIrreplaceableEntry(member, in: $0)
    }
  }

  private func hasIrreplaceableEntry(_ member: SimulatedMember, in configuration: Configuration)
    -> Bool
  {
    guard let destroyed = member.damage?.destroyedEntries, !destroyed.isEmpty else { return false }
    let peers = availableMembers(of: configuration)
    func mayCampaign(_ peer: SimulatedMember) -> Bool {
      peer.durableLog.lossRecord == nil && !hasIrreplaceableConfiguration(peer, among: peers)
    }
    return destroyed.contains { entry in
      lacksCopy(of: entry, neededBy: member, among: peers)
        && !isQuorum(of: configuration) { !$0.durableLog.stores(entry) && mayCampaign($0) }
    }
  }

  /// Returns whether no peer can replace a destroyed entry that may be a configuration.
  func hasIrreplaceableConfiguration(_ member: SimulatedMember, among peers: [SimulatedMember])
    -> Bool
  {
    let unknown = member.damage?.possibleConfigurations ?? []
    return unknown.contains { lacksCopy(of: $0, neededBy: member, among: peers) }
  }

  private func lacksCopy(
    of entry: LogPosition, neededBy holder: SimulatedMember, among peers: [SimulatedMember]
  ) -> Bool {
    holder.durableLog.stores(entry)
      && !peers.contains {
        $0.durableLog.stores(entry) && $0.damage?.destroyedEntries.contains(entry) != true
      }
  }

  /// Returns the members of a configuration that were not wiped and have no permanent fault.
  func availableMembers(of configuration: Configuration) -> [SimulatedMember] {
    configuration.members.filter { $0.incarnation == member($0.id).incarnation }
      .map { member($0.id) }.filter { $0.permanentFault == nil }
  }

  private func isQuorum(
    of configuration: Configuration, where predicate: (SimulatedMember) -> Bool
  ) -> Bool {
    let ids = availableMembers(of: configuration).filter(predicate).map(\.id)
    return configuration.quorum.voteResult { ids.contains($0) ? true : nil } == .won
  }

  /// Handles a node that halted or refused to open because of corruption. This is a violation
  /// unless the node has lost data that no peer can supply.
  func handleFatalCorruption(_ failure: String, _ member: SimulatedMember) {
    let isAlone = [member.configuration, oracle.appliedConfiguration].contains {
      $0.members.filter(\.suffrage.votes).map(\.id) == [member.id]
    }
    guard isAlone && member.mayHaveLossRecord || hasIrreplaceableEntry(member) else {
      return oracle.recordViolation("node \(member.id) \(failure)\(member.damageSummary)")
    }
    report.reach(.stoppedByCorruption)
    needsOperator = true
  }

  /// Scrubs the members that were ever damaged, and checks that all of their files become intact.
  func checkScrubRepairsDamage(in configuration: Configuration) {
    var remaining = availableMembers(of: configuration).filter { $0.damagedBoot != nil }
    func corruption(_ member: SimulatedMember) -> String? {
      member.disk.state.firstCorruption(group: group, snapshotIndex: member.node.snapshotIndex)
    }
    // An entry without an intact copy must be compacted if it is released and all peers can say so.
    func isBeyondRepair(_ member: SimulatedMember) -> Bool {
      let (count, boundary) = (configuration.members.count, member.node.newestSnapshot?.boundary)
      guard count > 1, availableMembers(of: configuration).count == count,
        member.damage?.destroyedEntries.allSatisfy({ $0.index <= boundary?.index ?? 0 }) == true
      else { return hasIrreplaceableEntry(member) }
      return false
    }
    for member in remaining { step(member, .scrub) }
    // The delays add up to more than three minutes.
    for round in 0..<11 where !remaining.isEmpty {
      advance(to: time + 100_000_000 << UInt64(round), stepsMax: .max)
      remaining.removeAll { corruption($0) == nil }
      if round > 5, remaining.allSatisfy(isBeyondRepair) { break }
    }
    guard let member = remaining.first(where: { !isBeyondRepair($0) }), !needsOperator else {
      if !remaining.isEmpty { report.tally(.blockedByDataLoss) }
      return
    }
    oracle.recordViolation(
      "node \(member.id) is still corrupt after a scrub: \(corruption(member) ?? "")"
        + member.damageSummary)
  }

  /// Checks that a member can read every committed entry that a peer can read, even if its segment
  /// has another one that is beyond repair, and that a voter which has applied that one leads.
  func checkLostEntriesBlockNoOthers() {
    var running: [SimulatedMember] {
      members.filter { $0.isUp && !$0.isHalted && $0.permanentFault == nil }
    }
    func canRead(_ entry: LogPosition, on member: SimulatedMember) -> Bool {
      let source = member.node.entries(from: entry.index, through: entry.index, bytesMax: 1)
      return (try? source?.read(bytesMax: 1, in: member.disk.afterPowerLoss())) != nil
    }
    func firstBlocked() -> String? {
      for member in running {
        let peers = availableMembers(of: member.configuration).filter { peer in
          running.contains { $0 === peer } && peer.configuration == member.configuration
        }
        guard peers.contains(where: { $0 === member }) else { continue }
        let next = member.node.status.applied + 1
        if member === leader, next <= member.node.status.commit,
          member.damage?.destroyedEntries.contains(where: { $0.index == next }) == true,
          peers.contains(where: {
            $0.configuration.isVoter($0.id) && $0.node.status.applied >= next
              && $0.node.lossRecord == nil && $0.status.last == member.status.last
          })
        {
          return
            "leader \(member.id) cannot apply entry \(next), but a voter has\(member.damageSummary)"
        }
        let blocked = member.damage?.destroyedEntries.filter { entry in
          entry.index <= member.node.status.commit && member.durableLog.stores(entry)
            && !canRead(entry, on: member)
            && peers.contains { $0.durableLog.stores(entry) && canRead(entry, on: $0) }
        }
        guard let index = blocked?.map(\.index).min() else { continue }
        return "node \(member.id) cannot read entry \(index), but a peer can\(member.damageSummary)"
      }
      return nil
    }
    guard oracle.violation == nil, firstBlocked() != nil else { return }
    for member in running { step(member, .scrub) }
    for round in 0..<11 where firstBlocked() != nil {
      advance(to: time + 100_000_000 << UInt64(round), stepsMax: .max)
    }
    if !needsOperator, let blocked = firstBlocked() { oracle.recordViolation(blocked) }
  }
}

extension ClusterFault {
  fileprivate init(_ kind: DiskDamage.Kind) {
    self =
      switch kind {
      case .bitFlip: .bitFlip
      case .garbageBlock: .garbageBlock
      case .zeroedBlock, .zeroedTail, .zeroedFile: .zeroedData
      case .staleBlock, .staleFile: .staleData
      case .misdirectedBlock: .misdirectedBlock
      case .truncatedFile: .truncatedFile
      case .deletedFile: .deletedFile
      }
  }
}
