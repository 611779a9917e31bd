// WriterWork: what a job of the writer lane is for.

import LogFormat
import LogIO

/// What the writer is doing.
enum WriterState {
  case idle
  case busy(JobID, WriterWork)
  case closed

  var isIdle: Bool { if case .idle = self { true } else { false } }
}

/// What a job of the writer is for, and what follows when it is done. Behind a reference: what the writer is doing is
/// looked at with every request.
indirect enum WriterWork {
  /// A batch or truncation, and batches behind it; `syncs` when the job makes them durable as well.
  case frame(FramedWrite, tickets: ClosedRange<Ticket>, index: LogIndex, syncs: Bool)
  case marker(FramedWrite)
  /// What a failed write may have left of a batch is taken away, before anybody is told that the
  /// batch failed: a batch that failed never comes back.
  case erase(tickets: ClosedRange<Ticket>, LogError)
  /// Everything up to the ordinal becomes durable.
  case sync(ordinal: UInt32, ticket: Ticket?)
  /// The log goes on in a new segment, for what waits at the head of the queue.
  case roll(SegmentRecord, ManifestUpdate)
  /// The log begins anew, in a new segment.
  case restart(SegmentRecord, ManifestUpdate, Ticket)
  /// The log goes on behind a segment that another member has made.
  case adopt(SegmentRecord, ManifestUpdate, Ticket)
  /// A truncation to below the active segment, which goes on in a new one.
  case cut(SegmentRecord, ManifestUpdate, after: LogIndex, Ticket)
  /// Seals and removals are noted, and which damaged segment another one takes the place of.
  case note(ManifestUpdate, UID?)
  case compact(ManifestUpdate, through: LogIndex, Ticket)
  case hardState(HardStateStore.Contents, Ticket)
  case close(ManifestUpdate, Ticket)
  /// The reserve is given up for something that must not fail.
  case release
}

extension WriterWork {
  /// The segment that a roll or a cut makes out of a spare.
  var newSegment: SegmentRecord? {
    switch self {
    case .roll(let record, _), .cut(let record, _, _, _), .restart(let record, _, _),
      .adopt(let record, _, _):
      record
    default: nil
    }
  }

  /// The edit that this work makes.
  var update: ManifestUpdate? {
    switch self {
    case .roll(_, let update), .cut(_, let update, _, _), .restart(_, let update, _),
      .adopt(_, let update, _),
      .note(let update, _), .compact(let update, _, _), .close(let update, _):
      update
    case .frame, .marker, .erase, .sync, .hardState, .release: nil
    }
  }
}
