package import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery

/// Produces the disk steps that write a snapshot of the local state machine.
///
/// The driver executes the steps in order on `NodeLane.capture`, while the state machine continues
/// to apply entries. The writer streams the state and buffers only one chunk at a time. The steps
/// from `finish()` sync the file, and must complete before the snapshot is reported as saved.
package struct SnapshotWriter: Sendable {
  package static let temporaryFileName = DirectoryEvidence.FileNames.takenSnapshot

  /// The number of buffered bytes that triggers a write.
  ///
  /// Writes are page-aligned so that they can bypass the page cache. Otherwise a sync of the log
  /// would have to wait for the snapshot's dirty pages.
  private static let chunkBytes = 256 << 10

  private var encoder = SnapshotEncoder()
  /// Encoded data that has not been written yet.
  private var buffered: [Bytes] = []
  private var bufferedBytes = 0
  private var offset = 0

  package init() {}

  package mutating func begin(_ header: SnapshotHeader) -> [DiskStep] {
    [.create(Self.temporaryFileName, zeros: 0)] + write(encoder.begin(header))
  }

  /// Adds the next block of state, which must have between 1 and `SnapshotEncoder.blockBytes`
  /// bytes.
  package mutating func add(_ state: Bytes) -> [DiskStep] { write(encoder.block(state)) }

  package mutating func finish() -> [DiskStep] {
    buffered.append(encoder.finish())
    // Write the final partial page separately, because it cannot use direct I/O.
    let remaining = joined()
    let alignedCount = remaining.count / Layout.page * Layout.page
    let ranges = [0..<alignedCount, alignedCount..<remaining.count].filter { !$0.isEmpty }
    return ranges.map { .write(Self.temporaryFileName, remaining[$0], at: offset + $0.lowerBound) }
      + [.sync(Self.temporaryFileName), .close(Self.temporaryFileName)]
  }

  /// The size of the file in bytes, which is valid after `finish()`.
  package var bytes: Int { encoder.count + SnapshotFooter.bytes }

  private mutating func write(_ bytes: Bytes) -> [DiskStep] {
    buffered.append(bytes)
    bufferedBytes += bytes.count
    guard bufferedBytes >= Self.chunkBytes else { return [] }
    let data = joined()
    let alignedCount = data.count / Layout.page * Layout.page
    defer {
      buffered = [data[alignedCount..<data.count]]
      bufferedBytes = data.count - alignedCount
      offset += alignedCount
    }
    return [.write(Self.temporaryFileName, data[0..<alignedCount], at: offset)]
  }

  private func joined() -> Bytes {
    var writer = ByteWriter(capacity: bufferedBytes + SnapshotFooter.bytes)
    for bytes in buffered { writer.bytes(bytes.span) }
    return writer.finish()
  }
}

extension SnapshotWriter {
  /// Writes a captured state to the temporary file and syncs it, blocking the calling thread.
  /// `checkCancellation` runs before each block.
  ///
  /// - Returns: The size of the file in bytes.
  package static func write(
    _ capture: StateCapture, header: SnapshotHeader, in directory: any StorageDirectory,
    checkCancellation: @escaping () throws -> Void
  ) throws -> Int {
    var executor = DiskExecutor(directory: directory)
    var snapshot = SnapshotWriter()
    var failure: (any Error)?
    try executor.run(snapshot.begin(header))
    var writer = StateWriter { block in
      do {
        try checkCancellation()
        try executor.run(snapshot.add(block))
      } catch {
        failure = error
        throw error
      }
    }
    do { try capture(&writer) } catch { throw failure ?? error }
    // A block is missing if the capture ignored an error.
    if let failure { throw failure }
    try writer.flush()
    try executor.run(snapshot.finish())
    return snapshot.bytes
  }
}
