import LogBuffers
import LogFormat
import LogIO
import Synchronization

/// Keeps the segments of a scan open, so that a reader in another process can finish with them after
/// a writer, which may start later, has repacked and deleted them.
final class RetainingDirectory: ForwardingDirectory {
  private struct State {
    var files: [SegmentName: any StorageFile] = [:]
    /// Whether the scan is still running, so that any segment may be needed.
    var isScanning = true
    /// The last segment of the finished scan.
    var active: SegmentEvidence?
  }

  /// Tells a tail that crash recovery has moved since the scan from one that is missing.
  private final class ActiveFile: ForwardingFile {
    let file: any StorageFile
    private let owner: RetainingDirectory

    init(_ file: any StorageFile, of owner: RetainingDirectory) {
      (self.file, self.owner) = (file, owner)
    }

    func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
      let bytes = try file.read(count, at: offset)
      if bytes.count < count { _ = try size() }
      return bytes
    }

    func size() throws(StorageError) -> Int {
      let size = try file.size()
      guard let active = owner.state.withLock({ $0.active }),
        owner.hasMovedTail(of: active, size: size)
      else { return size }
      throw StorageError(reclaimed: "\(owner.path)/\(active.record.fileName)")
    }
  }

  private let filesMax = DescriptorLimit.current / 8
  let directory: any StorageDirectory
  private let state = Mutex(State())

  init(_ directory: any StorageDirectory) { self.directory = directory }

  /// Closes the files that the writer will not repack, so that compaction can free their space.
  ///
  /// The others may take a 32nd of the capacity, because only the process that deletes a file can
  /// take its space back from a stalled reader.
  func finishScan(of segments: [SegmentEvidence]) {
    var candidates: Set<SegmentName> = []
    var room = segments.reduce(Int(freeBytes / 32)) { $0 + ($1.fileBytes ?? 0) / 32 }
    for segment in segments.reversed()
    where segment.record.density?.isSparse != false || segment.record.purpose == .repacked {
      room -= segment.fileBytes ?? 0
      if room < 0 { break }
      candidates.insert(segment.record.name)
    }
    state.withLock { state in
      state.active = segments.last ?? state.active
      state.files = state.files.filter { candidates.contains($0.key) }
      state.isScanning = false
    }
  }

  func list() throws(StorageError) -> [FileInfo] {
    let files = try directory.list()
    guard state.withLock({ $0.isScanning }), try directory.isLocked() else { return files }
    // A long scan reaches the newest segments last.
    let names = files.filter(\.isRegular).compactMap { SegmentName($0.name) }
    for name in names.sorted(by: { $0.sequence < $1.sequence }).suffix(filesMax) {
      _ = try? open(name.description, .read)
    }
    return files
  }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    guard access == .read, let segment = SegmentName(name) else {
      return try directory.open(name, access)
    }
    let file = try open(segment)
    return state.withLock { $0.active?.record.name } == segment ? ActiveFile(file, of: self) : file
  }

  private func open(_ segment: SegmentName) throws(StorageError) -> any StorageFile {
    do {
      let file = try directory.open(segment.description, .read)
      state.withLock { state in
        guard state.isScanning else { return }
        state.files[segment] = file
        guard state.files.count > filesMax else { return }
        state.files[state.files.keys.min { $0.sequence < $1.sequence }!] = nil
      }
      return file
    } catch {
      var error = error
      let (file, isScanning) = state.withLock { ($0.files[segment], $0.isScanning) }
      guard error.isNotFound, file != nil || !isScanning, let current = currentSegments(),
        !current.contains(where: { $0.name == segment })
      else { throw error }
      let wasRepacked = current.contains {
        $0.purpose == .repacked && $0.end?.index ?? 0 >= segment.firstIndex
      }
      if wasRepacked, let file { return file }
      error.wasDeletedByWriter = true
      throw error
    }
  }

  /// Returns whether crash recovery has shortened a scanned segment to `size`.
  func hasMovedTail(of segment: SegmentEvidence, size: Int) -> Bool {
    guard segment.isActive, size < segment.record.capacity, let current = currentSegments() else {
      return false
    }
    return current.first { $0.uid == segment.record.uid }?.hasDiscardedTail
      ?? (size <= segment.scan?.end.offset ?? 0)
  }

  func currentSegments() -> [SegmentRecord]? {
    let copies = ManifestHeader.names.compactMap { try? ManifestCopy.read($0, in: directory).scan }
    return copies.max { $0.lastEditNumber < $1.lastEditNumber }?.state.segments
  }
}
