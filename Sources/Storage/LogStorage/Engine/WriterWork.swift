import LogFormat
import LogIO

/// The state of the writer lane.
enum WriterState {
  case idle
  case busy(JobID, WriterWork)
  case closed

  var isIdle: Bool { if case .idle = self { true } else { false } }
}

/// The purpose of a writer job, which determines how the engine handles its result.
///
/// The enum is `indirect` to keep `WriterState` small, because every request reads that state.
indirect enum WriterWork {
  /// Writes batches or a truncation, after which the log ends at `index`.
  case frame(FramedWrite, tickets: ClosedRange<Ticket>, index: LogIndex, syncs: Bool)
  /// Writes and syncs a sync marker.
  case marker(FramedWrite)
  /// Writes and syncs zeros ahead of the frames.
  case fill
  /// Erases the frames of a failed write, so that recovery cannot restore its entries. The failure
  /// is reported to the callers only afterward.
  case erase(tickets: ClosedRange<Ticket>, LogError)
  /// Syncs the frames through `ordinal`.
  case sync(ordinal: UInt32, ticket: Ticket?)
  /// Ends the active segment and activates a new one.
  case roll(SegmentRecord, ManifestUpdate)
  /// Replaces all segments with an empty segment that starts after a snapshot.
  case reset(SegmentRecord, ManifestUpdate, Ticket)
  /// Adds a segment received from another node, followed by a new active segment.
  case adopt(SegmentRecord, ManifestUpdate, Ticket)
  /// Truncates to an index before the active segment and activates a new segment.
  case truncateSegments(SegmentRecord, ManifestUpdate, after: LogIndex, Ticket)
  /// Records pending manifest changes, and possibly a replacement.
  case flushManifest(ManifestUpdate, SegmentReplacement?)
  /// Advances the first index and drops the segments before it.
  case compact(ManifestUpdate, through: LogIndex, Ticket)
  /// Writes both vote files.
  case hardState(HardStateStore.Contents, Ticket)
  /// Replaces both vote files after a scrub has found damage.
  case rewriteVotes
  /// Records a clean shutdown.
  case close(ManifestUpdate, Ticket)
  /// Deletes the reserve so that a manifest rewrite or a deletion can finish.
  case releaseReserve
}

extension WriterWork {
  /// The segment that this work activates, if any.
  var newSegment: SegmentRecord? {
    switch self {
    case .roll(let record, _), .truncateSegments(let record, _, _, _), .reset(let record, _, _),
      .adopt(let record, _, _):
      record
    default: nil
    }
  }

  /// The manifest edit that this work writes, if any.
  var update: ManifestUpdate? {
    switch self {
    case .roll(_, let update), .truncateSegments(_, let update, _, _), .reset(_, let update, _),
      .adopt(_, let update, _),
      .flushManifest(let update, _), .compact(let update, _, _), .close(let update, _):
      update
    case .frame, .marker, .fill, .erase, .sync, .hardState, .rewriteVotes, .releaseReserve: nil
    }
  }
}

/// A manifest rewrite that ran out of space. It may have replaced one of the two files, so it cannot
/// be abandoned. The background lane allocates nothing until it has finished.
enum InterruptedRewrite {
  /// The background lane has yet to finish its job and its deletions.
  case waiting(WriterWork)
  /// The writer deletes the reserve, and tries once more.
  case retrying(WriterWork)
  /// Another process has taken that space. The writer stalls, and tries again at the given time.
  case paused(WriterWork, until: Duration)
}
