// DiskLane: carries out the jobs of one lane of a node's disk.
//
// What must always hold: the executor, with the files that it keeps open, is touched on that lane alone.

import LogFormat
import LogIO
import RaftNode
import Synchronization

final class DiskLane: @unchecked Sendable {
  private var executor: DiskExecutor
  /// True once nobody wants a state any more.
  private let isOver = Atomic(false)

  init(_ directory: any StorageDirectory) { executor = DiskExecutor(directory: directory) }

  func execute(_ job: DiskJob) -> StepFailure? { executor.execute(job.steps) }

  /// A state that is being written ends early; from any thread.
  func end() { isOver.store(true, ordering: .relaxed) }

  /// Writes a state as a snapshot's file, and syncs it.
  ///
  /// - Returns: the bytes of the file.
  func write(_ capture: StateCapture, behind header: SnapshotHeader) throws -> Int {
    var scribe = SnapshotWriter()
    do {
      try executor.run(scribe.begin(header))
      var writer = StateWriter { [self] in
        if isOver.load(ordering: .relaxed) { throw ReplicatedLogError.stopped }
        try executor.run(scribe.add($0))
      }
      try capture(&writer)
      try writer.flush()
      try executor.run(scribe.finish())
      return scribe.bytes
    } catch {
      try? executor.run(scribe.abandonStep)
      throw error
    }
  }
}
