import LogBuffers
import LogFormat
import LogRecovery
import LogStorage
import Raft

// Transfers sealed segments as files. A follower that lags far behind receives the leader's segment
// files and adopts them into its own log unchanged. It verifies each file in full before the core
// accepts the entries.
extension Node {
  /// Returns the sealed segment that starts at `index + 1`, if it is large enough to send as a file
  /// and is not queued for a scrub or repair.
  func transferableSegment(after index: LogIndex) -> SegmentInfo? {
    guard let segment = engine.sealedSegment(after: index),
      segment.bytes >= segmentTransferBytesMin,
      !segmentScrubber.suspects.contains(where: { $0.segment == segment.uid })
    else { return nil }
    return segment
  }

  /// Returns the name of a file to send, or `nil` for a corrupt snapshot or a deleted segment.
  func fileName(of file: TransferFile) -> String? {
    switch file {
    case .snapshot(let info):
      snapshotScrubber.corruptSnapshot?.uid == info.uid ? nil : info.name.description
    case .segment(let info): engine.fileName(of: info.uid)
    }
  }

  /// Scrubs the newest snapshot if a follower has declined it, because the file may be corrupt.
  mutating func scrubSnapshotIfDeclined(_ reply: FileChunkReply) {
    if reply.received == nil, reply.uid == snapshots.newest?.uid { scrubSnapshot() }
  }

  // MARK: Receiving segments

  mutating func segmentVerified(_ uid: UID, _ result: Result<VerifiedSegment?, LogError>) {
    guard let incoming = receiver.finishVerification(of: uid) else { return }
    // Reject the segment if it is invalid or the log already has a segment with the same UID. A
    // duplicate UID means that this node has a truncated copy of the segment, or that the received
    // file has the wrong UID.
    if case .success(let segment?) = result, let entries = segment.slice,
      engine.fileName(of: uid) == nil
    {
      step(.segmentVerified(uid, entries), with: .segment(segment))
    } else {
      step(.fileTransferFailed(uid))
    }
    receiver.removeUnlessAdopting(incoming, on: &snapshotLane)
  }

  /// Adds a verified segment to the log after the core has accepted its entries.
  mutating func adopt(_ write: WriteID, _ append: Append, with attachment: Attachment) {
    guard case .segment(let segment) = attachment else {
      preconditionFailure("the current event does not carry the segment to adopt")
    }
    let previousIndex = append.entries.first - 1
    if append.truncates, !isWaitingForSpace {
      submit { (engine) throws(LogError) in try engine.truncate(after: previousIndex) }
    }
    receiver.beginAdoption(of: segment)
    entryCache.reset(after: append.entries.last)
    didAppend(batchBytes: segment.info.bytes)
    let ticket =
      isWaitingForSpace ? nil : submit { (engine) throws(LogError) in try engine.adopt(segment) }
    if ticket != nil || isWaitingForSpace { writes.begin(write, ticket) }
  }

  /// Ends the adoption once the log contains the segment or a snapshot has superseded it.
  mutating func endAdoptionIfDone() {
    guard let segment = receiver.adopting else { return }
    if engine.fileName(of: segment.info.uid) != nil {
      receiver.finishAdoption()
    } else if core.terms.firstIndex > segment.info.last.index {
      receiver.cancelAdoption(on: &snapshotLane)
    }
  }

  /// Resubmits a received segment that was waiting for disk space, and returns the request's
  /// ticket. Returns `nil` if no such segment starts at `matchIndex + 1`, or if the engine rejects
  /// the request.
  ///
  /// - Parameter matchIndex: The last index at which the engine's log matches the core's log.
  mutating func retryAdoption(after matchIndex: LogIndex) -> Ticket? {
    guard let segment = receiver.adopting, segment.info.previous.index == matchIndex else {
      return nil
    }
    return submit { (engine) throws(LogError) in try engine.adopt(segment) }
  }
}

extension VerifiedSegment {
  /// The metadata of the segment's entries, or `nil` if their terms or configurations are invalid.
  fileprivate var slice: LogSlice? {
    var decoded: [ConfigurationEntry] = []
    for entry in configurations {
      guard let configuration = try? Configuration(decoding: entry.payload.span) else { return nil }
      decoded.append(ConfigurationEntry(index: entry.index, configuration: configuration))
    }
    return LogSlice(
      info.previous.index + 1...info.last.index, runs: termRuns, bytes: info.bytes,
      configurations: decoded)
  }
}
