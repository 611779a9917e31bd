import LogFormat
import LogIO
import RaftNode
import Synchronization

/// Executes the disk jobs of one lane.
///
/// The executor and its open files are confined to that lane.
final class DiskLane: @unchecked Sendable {
  private var executor: DiskExecutor
  private let isCancelled = Atomic(false)

  init(_ directory: any StorageDirectory) { executor = DiskExecutor(directory: directory) }

  func execute(_ job: DiskJob) -> StepFailure? { executor.execute(job.steps) }

  /// Aborts current and future snapshot writes at their next block. Thread-safe.
  func cancelSnapshotWrites() { isCancelled.store(true, ordering: .relaxed) }

  /// Writes a captured state to a snapshot file and syncs it.
  ///
  /// - Returns: The size of the file in bytes.
  func writeSnapshot(_ capture: StateCapture, header: SnapshotHeader) throws -> Int {
    var snapshot = SnapshotWriter()
    do {
      try executor.run(snapshot.begin(header))
      var writer = StateWriter { [self] in
        if isCancelled.load(ordering: .relaxed) { throw ReplicatedLogError.stopped }
        try executor.run(snapshot.add($0))
      }
      try capture(&writer)
      try writer.flush()
      try executor.run(snapshot.finish())
      return snapshot.bytes
    } catch {
      try? executor.run(snapshot.abandonStep)
      throw error
    }
  }
}
