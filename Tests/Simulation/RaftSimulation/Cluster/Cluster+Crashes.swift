import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import SimulatedStorage

// Shutdowns, crashes and restarts. After a restart, a node must recover all durable entries or have
// a loss record that covers them.
extension Cluster {
  func close(_ member: SimulatedMember) {
    member.isClosing = true
    step(member, .close)
  }

  /// Ends the process after a clean shutdown and schedules a restart.
  func handleExit(_ member: SimulatedMember) {
    report.reach(.closed)
    if lastElected?.member === member { lastElected = nil }
    kill(member)
    if let scope = member.damageAtExit.take() { injectDamage(scope, into: member) }
    start(member, after: restartDelay())
  }

  /// Kills the process. Its unsynced writes survive in the page cache.
  func kill(_ member: SimulatedMember) {
    guard member.isUp else { return }
    if member.lanes.isWriting { report.count(.crash) }
    oracle.recordStop(member.id)
    member.stop()
    clearDiskFaults(of: member)
    trace(member, "crash")
  }

  /// Adds the disk's fault counts to the report and removes its injected faults.
  func clearDiskFaults(of member: SimulatedMember) {
    report.count(.failedRead, member.disk.transientReadFailures)
    report.count(.shortWrite, member.disk.shortWrites)
    member.disk.clearFaults()
  }

  /// Simulates a power loss, in which each unsynced write may or may not survive.
  ///
  /// If `withGarbage` is set, unsynced sectors may also end up with arbitrary bytes. Garbage can
  /// cause a loss record, so it normally requires that the cluster can continue without this
  /// member.
  func cutPower(_ member: SimulatedMember, weakDirectory: Bool, withGarbage: Bool) {
    if withGarbage { members.forEach(clearDamageIfRecovered) }
    let isTolerated =
      mayDamageQuorum || hasIntactQuorum(without: member) || member.configuration.members.count == 1
    oracle.recordStop(member.id)
    if member.isUp { member.stop() }
    trace(member, "powerLoss")
    let images = CrashImages(
      state: member.disk.state, directory: weakDirectory ? .weak : .ordered,
      allowsGarbage: withGarbage && isTolerated, exhaustiveMax: 3)
    var image = images.randomImage(using: &random)
    for _ in 0..<3 where withGarbage && !image.hasGarbage {
      image = images.randomImage(using: &random)
    }
    clearDiskFaults(of: member)
    report.count(.powerLoss, sectorsLost(member.disk.state, image))
    if image.hasGarbage {
      report.count(.garbage)
      var damage = member.damage ?? DamageAssessment()
      damage.loss = max(damage.loss, .tail)
      member.damage = damage
    }
    member.disk = SimulatedDisk(image.state)
  }

  /// Returns the number of dirty sectors whose contents differ in the crash image.
  private func sectorsLost(_ state: DiskState, _ image: DiskImage) -> Int {
    var lost = 0
    for file in image.files {
      guard let inode = state.entries[file.name] else { continue }
      for sector in state.inodes[inode].dirtySectors {
        let (old, new) = (state.inodes[inode].content, file.content)
        let (oldRange, newRange) = (
          DiskState.byteRange(sector, old.count), DiskState.byteRange(sector, new.count)
        )
        if old[oldRange] != new[newRange] { lost += 1 }
      }
    }
    return lost
  }

  func wipe(_ member: SimulatedMember) {
    report.count(.wipe, Int(member.durableLog.durableIndex))
    oracle.recordStop(member.id)
    member.wipe()
    trace(member, "wipe")
  }

  /// Cuts the power to all running nodes at once and schedules their restarts.
  ///
  /// Garbage appears only in unsynced sectors. If `withGarbage` is set, the leader therefore first
  /// receives a proposal, and the power fails when two followers are about to sync.
  func blackout(weakDirectory: Bool, withGarbage: Bool) {
    if withGarbage, let leader {
      propose(to: leader, count: 1, bytes: 3000)
      func isSyncing(_ member: SimulatedMember) -> Bool {
        if case .sync? = member.lanes.nextStep(.writer) { member !== leader } else { false }
      }
      let end = time + 20_000_000
      while nextTime ?? .max < end, members.count(where: isSyncing) < 2 { processNextEvent() }
    }
    let garbageCount = report[ClusterFault.garbage]
    for member in members {
      crash(member) { cutPower($0, weakDirectory: weakDirectory, withGarbage: withGarbage) }
    }
    if report[ClusterFault.garbage] > garbageCount + 1 { report.reach(.garbageOnSeveralNodes) }
  }

  // MARK: Restart

  /// Returns a random downtime in nanoseconds. About half of the results are under 10 ms, so that
  /// replies addressed to the previous boot can reach the restarted node.
  func restartDelay() -> UInt64 {
    random.next() % (random.next() % 2 == 0 ? 300_000_000 : 10_000_000)
  }

  /// Handles a node that restarted without some durable entries. This is a violation unless
  /// its disk was damaged and it has a loss record that covers the entries.
  func handleEntryLoss(_ member: SimulatedMember, _ loss: String) {
    let (log, record) = (member.lastDurable, member.node.lossRecord)
    let last = LogPosition(term: log.terms.term(at: log.durableIndex) ?? 0, index: log.durableIndex)
    guard member.damage?.changes.isEmpty == false,
      record?.covers(LossRecord(term: last.term, upperBound: last)) == true
    else {
      return oracle.recordViolation(
        "node \(member.id): \(loss), with loss record \(record.map { "\($0)" } ?? "none")"
          + member.damageSummary)
    }
    report.reach(.durableEntriesLost)
    member.recordDataLoss()
  }

  /// Checks that a new loss record has an upper bound if the disk provided one. A record without a
  /// bound keeps the node from voting.
  func checkLossRecordBound(of member: SimulatedMember, recoveredFrom disk: DiskState) {
    guard let record = member.node.lossRecord else { return }
    report.reach(record.upperBound == nil ? .startedWithLossRecord : .startedWithBoundedLossRecord)
    guard record.upperBound == nil, member.damage?.loss == .tail,
      disk.votes.allSatisfy({ $0.lossRecord == nil }), disk.hasBoundedTail
    else { return }
    oracle.recordViolation(
      "node \(member.id) has an unbounded loss record for a bounded loss\(member.damageSummary)")
  }

  /// Simulates an operator who replaces a node that has lost both copies of its hard state. The
  /// node must refuse to open, unless a stale copy makes the loss undetectable.
  func replaceAfterHardStateLoss(_ member: SimulatedMember) {
    if member.disk.state.votes.isEmpty {
      let opened = try? NodeOpener.open(
        member.id, member.disk, group: group, options: plan.options(of: member.id),
        seed: random.next(), reporter: .silent)
      if opened?.incarnation == member.incarnation {
        oracle.recordViolation(
          "node \(member.id) opened without its hard state\(member.damageSummary)")
      }
    }
    report.reach(.diskReplaced)
    wipe(member)
    start(member, after: 1_000_000)
  }

  /// Occasionally runs a recovery that ends in a process crash or power loss.
  ///
  /// - Returns: `true` if the node crashed, in which case another start is scheduled.
  func maybeInterruptRecovery(of member: SimulatedMember) -> Bool {
    guard faultsEnabled(for: member), plan.interruptsRecovery else { return false }
    let bits = random.next()
    guard bits % 6 == 0 else { return false }
    let call = member.disk.mutationCount + 1 + Int(bits >> 8) % 40
    member.disk.faults = [.failPersistently(from: call, errno: 5)]
    let opened = try? NodeOpener.open(
      member.id, member.disk, group: group, options: plan.options(of: member.id),
      seed: random.next(), reporter: .silent)
    if opened == nil, member.disk.failureCount > 0 { report.count(.interruptedRecovery) }
    clearDiskFaults(of: member)
    if bits >> 40 & 1 == 0 { cutPower(member, weakDirectory: false, withGarbage: false) }
    start(member, after: random.next() % 100_000_000)
    return true
  }
}
