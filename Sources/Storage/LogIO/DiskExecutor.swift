package import LogBuffers
import SystemPackage

/// Executes disk steps in a directory, keeping files open between steps.
///
/// Only one thread may use an executor at a time. The executor closes a file before renaming or
/// removing it, so that later steps never write through a stale handle.
package struct DiskExecutor: ~Copyable {
  package let directory: any StorageDirectory
  private var openFiles: [(name: String, file: any StorageFile)] = []
  private var nextDeletionCheck = Duration.zero
  /// The last frame that was written to a segment that is still in use.
  private var lastFrame: Frame?
  /// What `lastFrame` was at the first call of `closeFiles` since the last check for deletion.
  private var frameBeforeClosing: Frame?

  /// The place of a write, and its first eight bytes, which end with a checksum.
  private typealias Frame = (name: String, offset: Int, prefix: UInt64)

  package init(directory: any StorageDirectory) { self.directory = directory }

  /// Executes `steps` in order, stopping at the first failure.
  ///
  /// If a step fails, the executor closes that step's file. Another executor may then delete the
  /// file, and an open handle would keep its space allocated.
  ///
  /// - Parameters:
  ///   - steps: The steps to execute.
  ///   - didStep: Called after each step that succeeds.
  /// - Returns: The failure, or `nil` if every step succeeded.
  package mutating func execute(_ steps: [DiskStep], didStep: () -> Void = {}) -> StepFailure? {
    for step in steps {
      do {
        try run(step)
        didStep()
      } catch {
        if let name = step.fileName { close(name) }
        // The engine may delete the files of the earlier renames, and needs their space.
        if case .rename = step { for case .rename(_, let name) in steps { close(name) } }
        return StepFailure(step: step, error: error)
      }
    }
    return nil
  }

  /// Executes `steps` in order and throws the error of the first step that fails.
  package mutating func run(_ steps: [DiskStep]) throws(StorageError) {
    if let failure = execute(steps) { throw failure.error }
  }

  package mutating func run(_ step: DiskStep) throws(StorageError) {
    switch step {
    case .create(let name, let zeros):
      try create(name).extendWithZeros(to: zeros)
    case .write(let name, let bytes, let offset, let zeros):
      try file(name).write(bytes, at: offset, trailingZeros: zeros)
      if name.hasSuffix(".wal"), let prefix = Self.prefix(of: bytes) {
        lastFrame = (name, offset, prefix)
      }
    case .sync(let name):
      try file(name).sync()
    case .truncate(let name, let size):
      try file(name).truncate(to: size)
    case .rename(let from, let to):
      close(from)
      close(to)
      try directory.rename(from, to: to)
    case .remove(let name):
      close(name)
      try removeIfPresent(name)
    case .makeDirectory(let name):
      try directory.makeDirectory(name)
    case .syncDirectory(let name):
      try directory.sync(name)
    case .copy(let from, let offset, let to):
      try copy(from, from: offset, to: to)
    case .close(let name):
      close(name)
    case .perform(let step):
      try step.task.run(in: directory)
    }
  }

  /// Closes all files. Later steps open them again.
  package mutating func closeFiles() {
    (openFiles, frameBeforeClosing) = ([], frameBeforeClosing ?? lastFrame)
  }

  /// Returns a failure if a segment in use has been deleted or replaced. Writes and syncs
  /// still succeed on such a file, but its entries vanish when it is closed.
  ///
  /// A segment is checked every 250 ms, and before `steps` that close it.
  package mutating func checkForDeletion(_ steps: [DiskStep], now: Duration) -> StepFailure? {
    let isDue = now >= nextDeletionCheck
    guard isDue || steps.contains(where: { if case .close = $0 { true } else { false } }) else {
      return nil
    }
    nextDeletionCheck = now + .milliseconds(250)
    let frames = frameBeforeClosing.take().map { [$0, lastFrame ?? $0] } ?? []
    let name =
      frames.first { isMissing($0) }?.name
      ?? openFiles.first { $0.name.hasSuffix(".wal") && $0.file.isDeleted }?.name
    return name.map {
      let error = StorageError(
        .sync, path: "\(directory.path)/\($0)", errno: .noSuchFileOrDirectory)
      return StepFailure(step: .sync($0), error: error)
    }
  }

  /// Whether the name now belongs to a file without this frame. One wrong byte, or a sector that
  /// cannot be read, is damage to the same file, which a scrub handles.
  private func isMissing(_ frame: Frame) -> Bool {
    do {
      let bytes = try directory.open(frame.name, .read).read(8, at: frame.offset)
      guard let difference = Self.prefix(of: bytes).map({ $0 ^ frame.prefix }) else { return true }
      return difference >> (difference.trailingZeroBitCount & ~7) > 0xFF
    } catch {
      return error.isNotFound
    }
  }

  private static func prefix(of bytes: Bytes) -> UInt64? {
    bytes.count < 8 ? nil : unsafe bytes.span.unsafeLoadUnaligned(as: UInt64.self)
  }

  /// Opens `name` again, so that later steps use the file that has this name now. If that fails,
  /// the executor keeps its current handle.
  package mutating func reopen(_ name: String) {
    guard let file = try? directory.open(name, .update) else { return }
    close(name)
    openFiles.append((name, file))
  }

  /// Returns the handle for `name`, opening the file if necessary.
  private mutating func file(_ name: String) throws(StorageError) -> any StorageFile {
    // Search backward, because most steps use the most recently opened file.
    if let entry = openFiles.last(where: { $0.name == name }) { return entry.file }
    let file = try directory.open(name, .update)
    openFiles.append((name, file))
    return file
  }

  private mutating func create(_ name: String) throws(StorageError) -> any StorageFile {
    close(name)
    try removeIfPresent(name)
    let file = try directory.open(name, .create)
    openFiles.append((name, file))
    return file
  }

  private func removeIfPresent(_ name: String) throws(StorageError) {
    do {
      try directory.remove(name)
    } catch  where error.isNotFound {
    }
  }

  private mutating func close(_ name: String) {
    openFiles.removeAll { $0.name == name }
    if lastFrame?.name == name { lastFrame = nil }
    if frameBeforeClosing?.name == name { frameBeforeClosing = nil }
  }

  /// Copies a file in 1 MiB chunks to bound memory use. Unreadable sectors are filled with 0xEE.
  private mutating func copy(
    _ from: String, from start: Int, to name: String
  ) throws(StorageError) {
    let source = try directory.open(from, .read)
    let target = try create(name)
    let end = try source.size()
    var offset = start
    while offset < end {
      let chunk = try source.readTolerantly(min(1 << 20, end - offset), at: offset).bytes
      if chunk.isEmpty { break }
      // Leave a hole for the unused space of a segment. The last chunk sets the file size.
      if !chunk.span.isZero || offset + chunk.count == end {
        try target.write(chunk, at: offset - start)
      }
      offset += chunk.count
    }
  }
}

/// The result of a read that continues past unreadable sectors.
package struct TolerantRead: Sendable {
  package var bytes: Bytes
  /// The unreadable byte ranges of the file, sorted. They are sector-aligned, except at the end of
  /// the file.
  package var unreadable: [Range<Int>] = []
  /// The error for the first unreadable sector, or `nil` if all sectors were read.
  package var error: StorageError?
}

extension StorageFile {
  /// Reads a range, retrying sector by sector if the device reports an error.
  ///
  /// Unreadable sectors are filled with 0xEE, because zeros would look like unwritten space.
  package func readTolerantly(_ count: Int, at offset: Int) throws(StorageError) -> TolerantRead {
    do {
      return TolerantRead(bytes: try read(count, at: offset))
    } catch  where error.isReadFailure {
    }
    let sector = 512
    var writer = ByteWriter(capacity: count)
    var unreadable = RangeSet<Int>()
    var failure: StorageError?
    let fileEnd = try size()
    let end = min(offset + count, fileEnd)
    var position = offset
    while position < end {
      let next = min(end, (position / sector + 1) * sector)
      do {
        let bytes = try read(next - position, at: position)
        writer.bytes(bytes.span)
      } catch  where error.isReadFailure {
        writer.fill(0xEE, count: next - position)
        // Report the entire sector, even if only part of it was requested.
        let start = position / sector * sector
        unreadable.insert(contentsOf: start..<min(start + sector, fileEnd))
        if failure == nil { failure = error }
      }
      position = next
    }
    return TolerantRead(
      bytes: writer.finish(), unreadable: Array(unreadable.ranges), error: failure)
  }
}
