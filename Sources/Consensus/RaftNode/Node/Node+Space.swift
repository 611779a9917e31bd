// What a full disk has refused is asked again until there is room.
//
// What must always hold: what the engine lacks of the core's log is in the tail, in memory, and no message
// that waits for it has left; an entry that may be on the disk is never cut to be written anew.
//
// Meanwhile this node acknowledges nothing new and gives no vote, takes no proposals and does not campaign;
// the others do without it, and it still hears, applies and answers what it can.

import LogFormat
import LogStorage
import Raft

/// How it stands with the room on the disk.
enum DiskFullState {
  /// Nothing more is asked until then.
  case waiting(until: Duration)
  /// Everything was asked anew: when this is done there is room again.
  case asking(Ticket)

  /// How long the disk is left alone.
  static let pause = Duration.milliseconds(200)

  var retry: Duration? { if case .waiting(let time) = self { time } else { nil } }
  var isWaiting: Bool { retry != nil }
}

extension Node {
  /// Requests failed, and the log goes on: they had no room.
  mutating func ranOutOfSpace(_ failure: FailedRequests) {
    writes.refused(failure.tickets)
    if shortage == nil {
      report(.fullDisk(failure.error))
      step(.hasSpace(false))
    }
    shortage = .waiting(until: now + DiskFullState.pause)
    schedule.isFull = failure.error.code == .quotaExceeded
    takeSnapshotIfDue()
    if let info = receiver.cancelInstallation(ifAffectedBy: failure) {
      step(.shipmentFailed(info.uid))
    }
  }

  /// Asks for everything that the disk lacks, if it is time.
  mutating func askAgainIfDue() {
    guard let retry = shortage?.retry, retry <= now else { return }
    takeSnapshotIfDue()
    // The log is beginning behind a snapshot: what follows that is asked for when it has.
    guard !receiver.isInstalling else {
      shortage = .waiting(until: now + DiskFullState.pause)
      return
    }
    let common = commonIndex
    var last: Ticket?
    if engine.lastIndex > common {
      last = request { (engine) throws(LogError) in try engine.truncate(after: common) }
    }
    last = adoptAgain(behind: common) ?? last
    for stored in tail.batches(from: engine.lastIndex + 1, through: .max, bytesMax: .max) ?? [] {
      guard let whole = checked({ () throws(FormatError) in try stored.whole() }) else { return }
      last = request { (engine) throws(LogError) in
        try engine.append(whole, from: stored.indices.lowerBound)
      }
    }
    // Where nothing is lacking it is enough that what was written is on the disk.
    if last == nil { last = request { (engine) throws(LogError) in try engine.sync() } }
    guard let last else { return }
    writes.renew(last)
    shortage = .asking(last)
  }

  /// The last entry up to which the engine has the core's log: entries of one index and term are the same.
  private var commonIndex: LogIndex {
    let (ours, written) = (core.terms, engine.terms)
    var index = core.durableIndex
    while index < min(ours.lastIndex, written.lastIndex),
      ours.term(at: index + 1) == written.term(at: index + 1)
    {
      index += 1
    }
    return index
  }

  /// Sees whether everything that was asked anew is done.
  mutating func endShortageIfOver() {
    guard case .asking(let ticket)? = shortage, ticket <= engine.durableTicket else { return }
    shortage = nil
    schedule.isFull = false
    step(.hasSpace(true))
  }
}
