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
  }

  private let filesMax = DescriptorLimit.current / 8
  let directory: any StorageDirectory
  private let state = Mutex(State())

  init(_ directory: any StorageDirectory) { self.directory = directory }

  /// Closes the files that the writer will not repack, so that compaction can free their space.
  func finishScan(of manifest: ManifestState?) {
    var candidates: Set<SegmentName> = []
    for segment in manifest?.segments ?? []
    where segment.density?.isSparse != false || segment.purpose == .repacked {
      candidates.insert(segment.name)
    }
    state.withLock { state in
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
    do {
      let file = try directory.open(name, access)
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

  func currentSegments() -> [SegmentRecord]? {
    let copies = ManifestHeader.names.compactMap { try? ManifestCopy.read($0, in: directory).scan }
    return copies.max { $0.lastEditNumber < $1.lastEditNumber }?.state.segments
  }
}
