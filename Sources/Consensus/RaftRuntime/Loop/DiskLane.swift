import LogFormat
import LogIO
import LogStorage
import RaftNode
import Synchronization

/// Executes the disk jobs of one lane.
///
/// The executor and its open files are confined to that lane.
final class DiskLane: @unchecked Sendable {
  private var executor: DiskExecutor
  private let isCancelled = Atomic(false)
  private let stepCount = Atomic<UInt64>(0)

  init(_ directory: any StorageDirectory) { executor = DiskExecutor(directory: directory) }

  /// The number of steps completed so far. Thread-safe.
  var steps: UInt64 { stepCount.load(ordering: .relaxed) }

  func execute(_ job: DiskJob, on lane: NodeLane, now: Duration) -> StepFailure? {
    if lane == .writer, let failure = executor.checkForDeletion(job.steps, now: now) {
      return failure
    }
    return executor.execute(job.steps) { stepCount.wrappingAdd(1, ordering: .relaxed) }
  }

  func scrub(_ scrub: FileScrub, in directory: any StorageDirectory)
    -> Result<[FileScrub.Fault], StorageError>
  {
    let result = scrub.run(in: directory)
    // A file that was replaced by an identical copy passes the scrub. Without a new handle, later
    // writes would go to the unlinked original.
    if case .metadata = scrub, case .success(let faults) = result, faults.isEmpty {
      for file in scrub.files { executor.reopen(file) }
    }
    return result
  }

  func closeFiles() { executor.closeFiles() }

  /// Aborts current and future snapshot writes at their next block. Thread-safe.
  func cancelSnapshotWrites() { isCancelled.store(true, ordering: .relaxed) }

  /// Writes a captured state to a snapshot file and syncs it.
  ///
  /// - Returns: The size of the file in bytes.
  func writeSnapshot(_ capture: StateCapture, header: SnapshotHeader) throws -> Int {
    try SnapshotWriter.write(capture, header: header, in: executor.directory) { [self] in
      if isCancelled.load(ordering: .relaxed) { throw ReplicatedLogError.stopped }
    }
  }
}
