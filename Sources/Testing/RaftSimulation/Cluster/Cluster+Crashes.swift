// Crashes: what takes a node away, and what it comes back with.
//
// What must always hold: what was durable comes back; a member that lacks some of it says so, or does not
// open.

import LogFormat
import LogStorage
import RaftNode
import SimulatedIO

extension Cluster {
  func close(_ member: SimulatedMember) {
    member.isClosing = true
    step(member, .close)
  }

  /// It has closed its log, and its process ends.
  func exited(_ member: SimulatedMember) {
    report.reach(.closed)
    if elected?.member === member { elected = nil }
    kill(member)
    start(member, after: restartDelay())
  }

  /// The process is killed; what it wrote stays in the cache.
  func kill(_ member: SimulatedMember) {
    guard member.isUp else { return }
    if member.lanes.isWriting { report.count(.crash) }
    oracle.stopped(member.id)
    member.stop()
    healDisk(of: member)
    trace(member, "crash")
  }

  /// Its calls succeed again.
  func healDisk(of member: SimulatedMember) {
    report.count(.failedRead, member.disk.failedReads)
    report.count(.cutWrite, member.disk.cutWrites)
    member.disk.heal()
  }

  /// The power fails: what was not synced is there or not.
  /// Of one node at a time sectors may hold what nobody wrote: it may have forgotten something.
  func cutPower(_ member: SimulatedMember, weakDirectory: Bool, withGarbage: Bool) {
    oracle.stopped(member.id)
    if member.isUp { member.stop() }
    trace(member, "powerCut")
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

  /// Sectors that read differently now.
  private func sectorsLost(_ state: DiskState, _ image: DiskImage) -> Int {
    var lost = 0
    for file in image.files {
      guard let inode = state.entries[file.name] else { continue }
      for sector in state.inodes[inode].dirty {
        let (old, new) = (state.inodes[inode].content, file.content)
        let (a, b) = (DiskState.range(sector, old.count), DiskState.range(sector, new.count))
        if old[a] != new[b] { lost += 1 }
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

  /// Everybody's power fails at once.
  func blackout(weakDirectory: Bool) {
    for member in members where member.isUp {
      cutPower(member, weakDirectory: weakDirectory, withGarbage: false)
      start(member, after: restartDelay())
    }
  }

  // MARK: Coming back

  /// Half of the nodes are back before answers to their last life have arrived.
  func restartDelay() -> UInt64 {
    random.next() % (random.next() % 2 == 0 ? 300_000_000 : 10_000_000)
  }

  /// It lacks something: only one that says so may go on.
  func forgot(_ member: SimulatedMember, _ loss: String) {
    guard member.node.mark != nil, member.hasRotted else {
      let mark = member.node.mark.map { "\($0)" } ?? "no mark"
      let cause = member.hasRotted ? "a sector went bad" : "nothing went bad"
      return oracle.find("node \(member.id): \(loss); \(cause), and it has \(mark)")
    }
    report.reach(.forgot)
    member.forget()
  }

  /// A directory that does not open is replaced, if a sector of it went bad.
  func refuse(_ reason: String, _ member: SimulatedMember) {
    guard member.hasRotted else {
      return oracle.find("node \(member.id) does not open: \(reason)")
    }
    noticeRot(of: member)
    replace(member)
  }

  func noticeRot(of member: SimulatedMember) { if member.noticeRot() { report.count(.rot) } }

  /// Somebody gives a damaged member a new disk.
  func replace(_ member: SimulatedMember) {
    report.reach(.refusedDamage)
    member.hasLossRecord = false
    wipe(member)
    start(member, after: 1_000_000)
  }

  /// Now and then the process dies while it opens its directory, or the power fails.
  func cutsOpening(of member: SimulatedMember) -> Bool {
    guard isHostile(to: member), plan.cutsOpenings else { return false }
    let number = random.next()
    guard number % 6 == 0 else { return false }
    let call = member.disk.changes + 1 + Int(number >> 8) % 40
    member.disk.faults = [.failForGood(from: call, errno: 5)]
    let opened = try? NodeOpener.open(
      member.id, member.disk, group: group, options: plan.options(of: member.id),
      seed: random.next(), reporter: .silent)
    if opened == nil, member.disk.failures > 0 { report.count(.cutOpening) }
    healDisk(of: member)
    if number >> 40 & 1 == 0 { cutPower(member, weakDirectory: false, withGarbage: false) }
    start(member, after: random.next() % 100_000_000)
    return true
  }
}
