// SnapshotStore: the snapshots of a node: the one that it has, the one that it takes, the one that it
// receives; and segments while they arrive, for only one file does at a time. It decides; jobs of the disk come out.
//
// What must always hold: a file has a snapshot's name only once it was synced, read back and found to be
// what it should; an older one goes only when a newer one has its name for good, and the one before the newest stays as
// long as the log goes on from it.

import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import Raft

struct SnapshotStore {
  /// The newest one that is kept.
  private(set) var newest: SnapshotInfo?
  private var older: [SnapshotName]
  /// The newest one, if it has rotted: it stands in for no other.
  private var rotten: UID?
  /// True once one that has rotted was kept for people: a disk that goes on rotting must not fill itself up.
  private var hasSetAside = false
  private var queue: [Work] = []
  private var current: (job: JobID, work: Work)?
  private var lastJob: UInt64 = 0
  /// The one of this node's own state, from its beginning until it has its name, or its file is gone.
  private var taken: SnapshotInfo?
  /// What is being read back.
  private var verifying: Verification?
  /// Bytes that were written of what was received last.
  private var written: (uid: UID, bytes: Int)?
  /// Those that wait for a sync.
  private var unsynced = 0

  /// What arrives is synced piece by piece: otherwise the disk would begin to write when all of it is here, and the log, or
  /// whoever waits for the file, would stand behind that.
  private static let syncBytes = 8 << 20
  /// Parts that are written in one go.
  private static let stepsMax = 4

  private struct Work {
    var steps: [DiskStep]
    var then: Then

    /// True for a part of what is being received.
    var isPart: Bool { if case .stored = then { true } else { false } }

    func isOfReceived(_ uid: UID) -> Bool {
      switch then {
      case .nothing, .gone: false
      case .stored(let own, _), .arrived(let own): own == uid
      case .verify(let verification): verification.isReceived && verification.info.uid == uid
      case .keep(let info, let isReceived): isReceived && info.uid == uid
      }
    }
  }

  private enum Then {
    case nothing
    /// A part of what is being received is written, up to here.
    case stored(UID, Int)
    /// A segment is here, and durable.
    case arrived(UID)
    case verify(Verification)
    case keep(SnapshotInfo, isReceived: Bool)
    /// The file of the one that was taken is not there any more.
    case gone
  }

  private struct Verification {
    var file: String
    var info: SnapshotInfo
    var isReceived: Bool
  }

  /// What became of a job.
  enum Outcome {
    case nothing
    case verify(file: String, SnapshotInfo)
    /// The state machine's own state is kept.
    case kept(SnapshotInfo)
    /// What another node has sent is kept.
    case received(SnapshotInfo)
    /// A segment that another node has sent is here, and durable.
    case arrived(UID)
    /// What was being received is not what it should be, or could not be written.
    case lost(UID)
  }

  static let receivedName = "snapshot.received.tmp"

  init(newest: SnapshotInfo?, older: [SnapshotName]) {
    self.newest = newest
    self.older = older
  }

  /// Jobs of this shelf have numbers that no engine reaches.
  static func owns(_ job: JobID) -> Bool { job.rawValue >> 63 == 1 }

  mutating func nextJob() -> DiskJob? {
    guard current == nil, verifying == nil, !queue.isEmpty else { return nil }
    var work = queue.removeFirst()
    // Parts that have come while the disk was at others are written in one go, but not all that the sender's window holds: it
    // goes on when they are written, and is to do so while the disk still has something to do.
    while work.isPart, work.steps.count < Self.stepsMax, let next = queue.first, next.isPart {
      queue.removeFirst()
      work.steps += next.steps
      work.then = next.then
    }
    lastJob += 1
    let job = DiskJob(id: JobID(1 << 63 | lastJob), steps: work.steps)
    current = (job.id, work)
    return job
  }

  // MARK: Taking one

  /// True while one is on its way to the disk: another one waits until that has its name.
  var isTaking: Bool { taken != nil }

  /// The state is being written.
  mutating func begin(_ info: SnapshotInfo) {
    precondition(taken == nil, "two snapshots are taken at once")
    taken = info
  }

  /// The state is written, to a file of so many bytes.
  mutating func wrote(_ uid: UID, bytes: Int) {
    guard var info = taken, info.uid == uid else {
      preconditionFailure("a snapshot was written that nobody wanted")
    }
    info.bytes = bytes
    // There is nothing to do before it is read back but to wait for its turn.
    let verification = Verification(file: SnapshotWriter.file, info: info, isReceived: false)
    queue.append(Work(steps: [], then: .verify(verification)))
  }

  /// The state could not be written.
  mutating func failed(_ uid: UID) {
    precondition(taken?.uid == uid, "a snapshot has failed that nobody wanted")
    _ = giveUp(uid, isReceived: false)
  }

  // MARK: Receiving one

  mutating func store(_ bytes: Bytes, at offset: Int, of uid: UID) {
    let file = Self.receivedName
    var begin: [DiskStep] = []
    if offset == 0 {
      // What waits of another one is not wanted any more.
      queue.removeAll(where: \.isPart)
      begin = [.create(file, zeros: 0)]
      unsynced = 0
    }
    unsynced += bytes.count
    var steps = begin + [.write(file, bytes, at: offset)]
    if unsynced >= Self.syncBytes {
      steps.append(.sync(file))
      unsynced = 0
    }
    queue.append(Work(steps: steps, then: .stored(uid, offset + bytes.count)))
  }

  /// Bytes of a file that were written; nil while none were.
  func written(of uid: UID) -> Int? { written.flatMap { $0.uid == uid ? $0.bytes : nil } }

  /// True while parts of what is being received are in memory.
  var isStoring: Bool { current?.work.isPart == true || queue.contains(where: \.isPart) }

  mutating func install(_ info: SnapshotInfo) {
    let file = Self.receivedName
    let verification = Verification(file: file, info: info, isReceived: true)
    queue.append(Work(steps: [.sync(file), .close(file)], then: .verify(verification)))
  }

  /// A segment has arrived whole, and gets a file of its own: another one may follow while it is looked at.
  mutating func finish(_ info: SegmentInfo, as name: String) {
    let file = Self.receivedName
    queue.append(
      Work(
        steps: [.sync(file), .close(file), .rename(file, to: name)], then: .arrived(info.uid)))
  }

  /// A file of which nothing comes goes.
  mutating func remove(_ file: String) {
    queue.append(Work(steps: [.remove(file)], then: .nothing))
  }

  // MARK: Outcomes

  mutating func finished(_ job: JobID, _ error: StorageError?) -> Outcome {
    guard let (id, work) = current, id == job else {
      preconditionFailure("a job was reported that is not out")
    }
    current = nil
    if error != nil { return failed(work) }
    switch work.then {
    case .nothing: return .nothing
    case .stored(let uid, let end):
      written = (uid, end)
      return .nothing
    case .arrived(let uid): return .arrived(uid)
    case .gone:
      taken = nil
      return .nothing
    case .verify(let verification):
      verifying = verification
      return .verify(file: verification.file, verification.info)
    case .keep(let info, let isReceived):
      if let newest, newest.name > info.name {
        older.append(info.name)
      } else {
        replaceNewest(by: info)
      }
      if isReceived { return .received(info) }
      taken = nil
      return .kept(info)
    }
  }

  private mutating func replaceNewest(by info: SnapshotInfo) {
    if let newest, newest.name != info.name {
      if newest.uid == rotten { setAside(newest) } else { older.append(newest.name) }
    }
    newest = info
  }

  /// One that was the newest when somebody began to look is not what was written.
  mutating func hasRotted(_ info: SnapshotInfo) {
    if newest?.uid == info.uid {
      rotten = info.uid
    } else if newest?.name != info.name, older.contains(info.name) {
      older.removeAll { $0 == info.name }
      setAside(info)
    }
  }

  private mutating func setAside(_ info: SnapshotInfo) {
    let (name, quarantine) = (info.name.description, DirectoryEvidence.Names.quarantine)
    guard !hasSetAside else { return remove(name) }
    hasSetAside = true
    queue.append(
      Work(
        steps: [
          .makeDirectory(quarantine), .rename(name, to: "\(quarantine)/\(name).\(info.uid)"),
          .syncDirectory(quarantine), .syncDirectory(nil),
        ], then: .nothing))
  }

  private mutating func failed(_ work: Work) -> Outcome {
    switch work.then {
    case .nothing: return .nothing
    case .gone:
      // The next one takes its place.
      taken = nil
      return .nothing
    case .stored(let uid, _), .arrived(let uid): return giveUp(uid, isReceived: true)
    case .verify(let verification):
      return giveUp(verification.info.uid, isReceived: verification.isReceived)
    case .keep(let info, let isReceived): return giveUp(info.uid, isReceived: isReceived)
    }
  }

  /// What could not be written, or is not what it should be, is no snapshot: the next one is made from its
  /// beginning. Its file goes at once, for the log may be waiting for that room.
  private mutating func giveUp(_ uid: UID, isReceived: Bool) -> Outcome {
    if isReceived { queue.removeAll { $0.isOfReceived(uid) } }
    let file = isReceived ? Self.receivedName : SnapshotWriter.file
    queue.insert(Work(steps: [.remove(file)], then: isReceived ? .nothing : .gone), at: 0)
    return isReceived ? .lost(uid) : .nothing
  }

  mutating func verified(_ uid: UID, isSound: Bool) -> Outcome {
    guard let verification = verifying, verification.info.uid == uid else { return .nothing }
    verifying = nil
    guard isSound else { return giveUp(uid, isReceived: verification.isReceived) }
    let steps: [DiskStep] = [
      .rename(verification.file, to: verification.info.name.description), .syncDirectory(nil),
    ]
    let then = Then.keep(verification.info, isReceived: verification.isReceived)
    queue.insert(Work(steps: steps, then: then), at: 0)
    return .nothing
  }

  /// The last entry of the snapshot that stands in for the newest one; nil if there is none from which a log that begins
  /// with `first` goes on.
  func spareIndex(behind first: LogIndex) -> LogIndex? { spare(behind: first)?.index }

  private func spare(behind first: LogIndex) -> SnapshotName? {
    older.filter { $0 != newest?.name && $0.index + 1 >= first }.max()
  }

  /// Lets go of those that stand in for nothing.
  ///
  /// - Parameter first: the log's first entry.
  mutating func removeOlder(behind first: LogIndex) {
    let spare = spare(behind: first)
    let names = older.filter { $0 != newest?.name && $0 != spare }
    older = spare.map { [$0] } ?? []
    guard !names.isEmpty else { return }
    queue.append(Work(steps: names.map { .remove($0.description) }, then: .nothing))
  }
}
