import LogFormat
import LogStorage
import RaftNode
import SimulatedIO

// Shutdowns, crashes and restarts. After a restart, a node must recover all durable entries, have a
// loss record, or refuse to open.
extension Cluster {
  func close(_ member: SimulatedMember) {
    member.isClosing = true
    step(member, .close)
  }

  /// Ends the process after a clean shutdown and schedules a restart.
  func exited(_ member: SimulatedMember) {
    report.reach(.closed)
    if elected?.member === member { elected = nil }
    kill(member)
    start(member, after: restartDelay())
  }

  /// Kills the process. Its unsynced writes survive in the page cache.
  func kill(_ member: SimulatedMember) {
    guard member.isUp else { return }
    if member.lanes.isWriting { report.count(.crash) }
    oracle.stopped(member.id)
    member.stop()
    healDisk(of: member)
    trace(member, "crash")
  }

  /// Adds the disk's fault counts to the report and removes its injected faults.
  func healDisk(of member: SimulatedMember) {
    report.count(.failedRead, member.disk.failedReads)
    report.count(.cutWrite, member.disk.cutWrites)
    member.disk.heal()
  }

  /// Simulates a power loss, in which each unsynced write may or may not survive.
  ///
  /// If `withGarbage` is set, unsynced sectors may also end up with arbitrary bytes. Garbage can
  /// cause a loss record, so it is allowed on only one node at a time.
  func cutPower(_ member: SimulatedMember, weakDirectory: Bool, withGarbage: Bool) {
    oracle.stopped(member.id)
    if member.isUp { member.stop() }
    trace(member, "powerLoss")
    let images = CrashImages(
      state: member.disk.state, directory: weakDirectory ? .weak : .ordered,
      garbage: withGarbage && members.allSatisfy { !$0.hasLossRecord }, exhaustiveMax: 3)
    let image = images.draw(using: &random)
    healDisk(of: member)
    report.count(.powerCut, sectorsLost(member.disk.state, image))
    if image.hasGarbage {
      report.count(.garbage)
      member.hasLossRecord = true
    }
    member.disk = SimulatedDisk(image.state)
  }

  /// Returns the number of dirty sectors whose contents differ in the crash image.
  private func sectorsLost(_ state: DiskState, _ image: DiskImage) -> Int {
    var lost = 0
    for file in image.files {
      guard let inode = state.entries[file.name] else { continue }
      for sector in state.inodes[inode].dirty {
        let (old, new) = (state.inodes[inode].content, file.content)
        let (oldRange, newRange) = (DiskState.range(sector, old.count), DiskState.range(sector, new.count))
        if old[oldRange] != new[newRange] { lost += 1 }
      }
    }
    return lost
  }

  func wipe(_ member: SimulatedMember) {
    report.count(.wipe, Int(member.durable.durable))
    oracle.stopped(member.id)
    member.wipe()
    trace(member, "wipe")
  }

  /// Cuts the power to all running nodes at once and schedules their restarts.
  func blackout(weakDirectory: Bool) {
    for member in members where member.isUp {
      cutPower(member, weakDirectory: weakDirectory, withGarbage: false)
      start(member, after: restartDelay())
    }
  }

  // MARK: Restart

  /// Returns a random downtime. About half are under 10 ms, so that replies addressed to the
  /// previous boot can reach the restarted node.
  func restartDelay() -> UInt64 {
    random.next() % (random.next() % 2 == 0 ? 300_000_000 : 10_000_000)
  }

  /// Handles a node that restarted without some durable entries. This is a violation unless
  /// corruption was injected and the node has a loss record.
  func forgot(_ member: SimulatedMember, _ loss: String) {
    guard member.node.mark != nil, member.hasRotted else {
      let record = member.node.mark.map { "\($0)" } ?? "none"
      let cause = member.hasRotted ? "corruption injected" : "no corruption injected"
      return oracle.find("node \(member.id): \(loss) (\(cause), loss record: \(record))")
    }
    report.reach(.forgot)
    member.forget()
  }

  /// Replaces the disk of a node that failed to start, or records a violation if no corruption was
  /// injected.
  func refuse(_ reason: String, _ member: SimulatedMember) {
    guard member.hasRotted else {
      return oracle.find("node \(member.id) failed to open: \(reason)")
    }
    noticeRot(of: member)
    replace(member)
  }

  func noticeRot(of member: SimulatedMember) { if member.noticeRot() { report.count(.rot) } }

  /// Simulates an operator who replaces a corrupt disk and restarts the node.
  func replace(_ member: SimulatedMember) {
    report.reach(.refusedDamage)
    member.hasLossRecord = false
    wipe(member)
    start(member, after: 1_000_000)
  }

  /// Occasionally runs a recovery that ends in a process crash or power loss.
  ///
  /// - Returns: `true` if the node crashed, in which case another start is scheduled.
  func cutsOpening(of member: SimulatedMember) -> Bool {
    guard isHostile(to: member), plan.cutsOpenings else { return false }
    let bits = random.next()
    guard bits % 6 == 0 else { return false }
    let call = member.disk.changes + 1 + Int(bits >> 8) % 40
    member.disk.faults = [.failForGood(from: call, errno: 5)]
    let opened = try? NodeOpener.open(
      member.id, member.disk, group: group, options: plan.options(of: member.id),
      seed: random.next(), reporter: .silent)
    if opened == nil, member.disk.failures > 0 { report.count(.cutOpening) }
    healDisk(of: member)
    if bits >> 40 & 1 == 0 { cutPower(member, weakDirectory: false, withGarbage: false) }
    start(member, after: random.next() % 100_000_000)
    return true
  }
}
