import LogFormat
import LogIO
import LogRecovery

/// The job in flight on the background lane, if any.
enum BackgroundState {
  case idle
  case busy(JobID, BackgroundWork)

  var isIdle: Bool { if case .idle = self { true } else { false } }
  var isCreatingReserve: Bool { if case .busy(_, .createReserve) = self { true } else { false } }
}

/// The purpose of a background job, which determines how the engine handles its result.
indirect enum BackgroundWork {
  /// Preallocates the next segment.
  case preallocate(PreallocatedSegment)
  /// Writes the footer of an ended segment.
  case seal(UID, SegmentSeal)
  /// Deletes segments that the manifest has dropped.
  case deleteSegments([SegmentName])
  /// Creates the reserve file.
  case createReserve
  /// Creates the headroom file.
  case createHeadroom
  /// Updates the watermark file.
  case watermark
  /// Moves a corrupt segment to the quarantine directory after it has been replaced.
  case quarantine(SegmentName)
  /// Writes the replacement for a corrupt segment.
  case writeReplacement(UID)
  /// Advances a repack.
  case repack(SegmentRepack)
  /// Deletes leftover temporary files.
  case deleteTemporaryFiles([String])
}

/// A background job that has not been assigned an ID yet.
struct BackgroundTask {
  let work: BackgroundWork
  let steps: [DiskStep]
}
