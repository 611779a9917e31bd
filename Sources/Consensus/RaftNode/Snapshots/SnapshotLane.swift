import LogFormat
import LogIO
import Raft

/// The job queue of `NodeLane.snapshots`, which `SnapshotStore` and `FileReceiver` share.
///
/// Invariants:
/// - At most one job or verification is in flight.
/// - A staged snapshot is published under its final name only after it has been synced, read back
///   and found valid. No other job runs between these steps, so none can overwrite its file.
struct SnapshotLane {
  /// The reason for a job, which determines how the node handles its completion.
  enum Purpose {
    /// Removes or quarantines files. Nothing depends on the result.
    case cleanup
    /// Writes an incoming file up to the byte offset `end`.
    case writeChunk(UID, end: Int)
    /// Syncs a received segment and moves it to its own temporary file.
    case stageSegment(UID)
    /// Prepares a snapshot for verification. On success, the lane runs no further jobs until the
    /// verification has finished.
    case stageSnapshot(StagedSnapshot)
    /// Gives a verified snapshot its final name.
    case publish(StagedSnapshot)
    /// Removes the temporary file of a local snapshot that failed.
    case discardLocalSnapshot

    /// The incoming file that the job operates on, if any.
    fileprivate var transfer: UID? {
      switch self {
      case .cleanup, .discardLocalSnapshot: nil
      case .writeChunk(let uid, _), .stageSegment(let uid): uid
      case .stageSnapshot(let staged), .publish(let staged):
        staged.origin == .received ? staged.info.uid : nil
      }
    }

    fileprivate var isChunk: Bool { if case .writeChunk = self { true } else { false } }
  }

  private struct Work {
    var steps: [DiskStep]
    var purpose: Purpose
  }

  private enum State {
    case idle
    case running(JobID, Purpose)
    case verifying(StagedSnapshot)
  }

  /// The limit for merging consecutive chunk writes into one job. Merging stops once the job has at
  /// least this many disk steps.
  ///
  /// Chunks are acknowledged when their job completes, and the sender limits the amount of
  /// unacknowledged data. If one job wrote all outstanding chunks, the sender would stall during
  /// the job, and the disk would then be idle until the next chunks arrived.
  private static let mergedStepsMax = 4

  private var queue: [Work] = []
  private var state = State.idle
  private var lastJob: UInt64 = 0

  /// Returns whether `job` belongs to this lane. The lane's job IDs have the top bit set, and the
  /// engine's do not.
  static func owns(_ job: JobID) -> Bool { job.rawValue >> 63 == 1 }

  var isRemovingFiles: Bool {
    if case .running(_, .cleanup) = state { return true }
    return queue.contains { if case .cleanup = $0.purpose { true } else { false } }
  }

  /// Whether received chunks are still in memory, either queued or being written.
  var hasUnwrittenChunks: Bool {
    if case .running(_, .writeChunk) = state { return true }
    return queue.contains(where: \.purpose.isChunk)
  }

  // MARK: Queueing

  mutating func append(_ steps: [DiskStep], for purpose: Purpose) {
    queue.append(Work(steps: steps, purpose: purpose))
  }

  /// Queues a job ahead of all others.
  mutating func prepend(_ steps: [DiskStep], for purpose: Purpose) {
    queue.insert(Work(steps: steps, purpose: purpose), at: 0)
  }

  /// Queues the removal of a file.
  mutating func remove(_ file: String) { append([.remove(file)], for: .cleanup) }

  /// Drops all queued chunk writes.
  mutating func cancelChunks() { queue.removeAll(where: \.purpose.isChunk) }

  /// Drops all queued jobs for an incoming file.
  mutating func cancelTransfer(_ uid: UID) { queue.removeAll { $0.purpose.transfer == uid } }

  // MARK: Running

  /// Starts the next job. Returns `nil` if the lane is busy or has no work.
  mutating func nextJob() -> DiskJob? {
    guard !queue.isEmpty, case .idle = state else { return nil }
    var work = queue.removeFirst()
    while work.purpose.isChunk, work.steps.count < Self.mergedStepsMax, let next = queue.first,
      next.purpose.isChunk
    {
      queue.removeFirst()
      work.steps += next.steps
      work.purpose = next.purpose
    }
    lastJob += 1
    let job = DiskJob(id: JobID(1 << 63 | lastJob), steps: work.steps)
    state = .running(job.id, work.purpose)
    return job
  }

  /// Ends the job in flight and returns its purpose.
  mutating func finish(_ job: JobID, succeeded: Bool) -> Purpose {
    guard case .running(job, let purpose) = state else {
      preconditionFailure("the completed job is not in flight")
    }
    if succeeded, case .stageSnapshot(let staged) = purpose {
      state = .verifying(staged)
    } else {
      state = .idle
    }
    return purpose
  }

  /// Resumes the lane after a verification. If the snapshot is valid, the next job publishes it.
  ///
  /// - Returns: The snapshot, or `nil` if `uid` was not being verified.
  mutating func finishVerification(of uid: UID, isValid: Bool, boundary: LogPosition?)
    -> StagedSnapshot?
  {
    guard case .verifying(var staged) = state, staged.info.uid == uid else { return nil }
    (state, staged.storedBoundary) = (.idle, boundary)
    if isValid {
      prepend(
        [.rename(staged.file, to: staged.info.name.description), .syncDirectory(nil)],
        for: .publish(staged))
    }
    return staged
  }
}
