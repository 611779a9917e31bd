// Sealed segments on their way: a follower that lacks much of the log is sent the files that hold it, and takes each into its
// own log as it lies.
//
// What must always hold: a segment is read, all of it, before its entries count; its file stays until the log has it, or goes.

import LogBuffers
import LogFormat
import LogRecovery
import LogStorage
import Raft

extension Node {
  /// A sealed segment that begins behind an entry, where it saves something to send it whole.
  func shippedSegment(behind index: LogIndex) -> SegmentInfo? {
    guard let segment = engine.sealedSegment(behind: index), segment.bytes >= shippedBytesMin,
      !healer.doubts.contains(where: { $0.segment == segment.uid })
    else { return nil }
    return segment
  }

  /// The file that a chunk comes from; nil if it is gone, or has rotted.
  func fileName(of shipment: TransferFile) -> String? {
    switch shipment {
    case .snapshot(let info): watch.damaged?.uid == info.uid ? nil : info.name.description
    case .segment(let info): engine.fileName(of: info.uid)
    }
  }

  /// A member could not make use of what it was sent. Where that is a snapshot this node looks whether it is whole.
  mutating func wasDeclined(_ reply: FileChunkReply) {
    if reply.received == nil, reply.uid == snapshots.newest?.uid { lookAtSnapshot() }
  }

  // MARK: Taking one

  mutating func inspected(_ uid: UID, _ result: Result<VerifiedSegment?, LogError>) {
    guard let incoming = receiver.finishInspection(of: uid) else { return }
    // One that the log has under other entries was cut back, or is not what it says.
    if case .success(let segment?) = result, let entries = segment.slice,
      engine.fileName(of: uid) == nil
    {
      step(.arrived(uid, entries), with: .segment(segment))
    } else {
      step(.shipmentFailed(uid))
    }
    receiver.removeUnlessAdopting(incoming, on: &snapshotLane)
  }

  /// The core takes the segment that was inspected in this step.
  mutating func adopt(_ write: WriteID, _ append: Append, with attachment: Attachment) {
    guard case .segment(let segment) = attachment else {
      preconditionFailure("a segment is taken that was not inspected")
    }
    let before = append.entries.first - 1
    if append.truncates, !isWaitingForSpace {
      request { (engine) throws(LogError) in try engine.truncate(after: before) }
    }
    receiver.beginAdoption(of: segment)
    tail.restart(after: append.entries.last)
    schedule.appended(batch: segment.info.bytes)
    let ticket =
      isWaitingForSpace ? nil : request { (engine) throws(LogError) in try engine.adopt(segment) }
    if ticket != nil || isWaitingForSpace { writes.begin(write, ticket) }
  }

  /// The log has it, or begins behind it: a snapshot has come in its place.
  mutating func endAdoptionIfDone() {
    guard let segment = receiver.adopting else { return }
    if engine.fileName(of: segment.info.uid) != nil {
      receiver.finishAdoption()
    } else if core.terms.firstIndex > segment.info.last.index {
      receiver.cancelAdoption(on: &snapshotLane)
    }
  }

  /// Asks for it once more, if the disk had no room.
  ///
  /// - Parameter common: the last entry that the engine has of the core's log.
  mutating func adoptAgain(behind common: LogIndex) -> Ticket? {
    guard let segment = receiver.adopting, segment.info.previous.index == common else { return nil }
    return request { (engine) throws(LogError) in try engine.adopt(segment) }
  }
}

extension VerifiedSegment {
  /// Its entries, as the core sees them; nil if no log holds them.
  fileprivate var slice: LogSlice? {
    var found: [ConfigurationEntry] = []
    for entry in configurations {
      guard let configuration = try? Configuration(decoding: entry.payload.span) else { return nil }
      found.append(ConfigurationEntry(index: entry.index, configuration: configuration))
    }
    return LogSlice(
      info.previous.index + 1...info.last.index, runs: termRuns, bytes: info.bytes,
      configurations: found)
  }
}
