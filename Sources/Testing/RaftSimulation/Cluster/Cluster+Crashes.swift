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
  func handleExit(_ member: SimulatedMember) {
    report.reach(.closed)
    if lastElected?.member === member { lastElected = nil }
    kill(member)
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
  /// If `withGarbage` is set, unsynced sectors may also end up with arbitrary bytes. Recovery can
  /// respond to such garbage by saving a loss record. To limit loss records to one node at a time,
  /// `withGarbage` is ignored while any member has `mayHaveLossRecord` set.
  func cutPower(_ member: SimulatedMember, weakDirectory: Bool, withGarbage: Bool) {
    oracle.recordStop(member.id)
    if member.isUp { member.stop() }
    trace(member, "powerLoss")
    let images = CrashImages(
      state: member.disk.state, directory: weakDirectory ? .weak : .ordered,
      allowsGarbage: withGarbage && members.allSatisfy { !$0.mayHaveLossRecord }, exhaustiveMax: 3)
    let image = images.randomImage(using: &random)
    clearDiskFaults(of: member)
    report.count(.powerLoss, sectorsLost(member.disk.state, image))
    if image.hasGarbage {
      report.count(.garbage)
      member.mayHaveLossRecord = true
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
  func blackout(weakDirectory: Bool) {
    for member in members where member.isUp {
      cutPower(member, weakDirectory: weakDirectory, withGarbage: false)
      start(member, after: restartDelay())
    }
  }

  // MARK: Restart

  /// Returns a random downtime in nanoseconds. About half of the results are under 10 ms, so that
  /// replies addressed to the previous boot can reach the restarted node.
  func restartDelay() -> UInt64 {
    random.next() % (random.next() % 2 == 0 ? 300_000_000 : 10_000_000)
  }

  /// Handles a node that restarted without some durable entries. This is a violation unless
  /// corruption was injected and the node has a loss record.
  func handleEntryLoss(_ member: SimulatedMember, _ loss: String) {
    guard member.node.lossRecord != nil, member.wasCorrupted else {
      let record = member.node.lossRecord.map { "\($0)" } ?? "none"
      let cause = member.wasCorrupted ? "corruption injected" : "no corruption injected"
      return oracle.recordViolation("node \(member.id): \(loss) (\(cause), loss record: \(record))")
    }
    report.reach(.durableEntriesLost)
    member.recordDataLoss()
  }

  /// Replaces the disk of a node that failed to start, or records a violation if no corruption was
  /// injected.
  func handleFailedStart(_ reason: String, _ member: SimulatedMember) {
    guard member.wasCorrupted else {
      return oracle.recordViolation("node \(member.id) failed to open: \(reason)")
    }
    recordDetectedCorruption(on: member)
    replaceDisk(member)
  }

  func recordDetectedCorruption(on member: SimulatedMember) {
    if member.markCorruptionDetected() { report.count(.corruptSector) }
  }

  /// Simulates an operator who replaces a corrupt disk and restarts the node.
  func replaceDisk(_ member: SimulatedMember) {
    report.reach(.diskReplaced)
    member.mayHaveLossRecord = false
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
