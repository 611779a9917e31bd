import LogBuffers

/// The cached and durable contents of a simulated file.
package struct SimulatedInode: Sendable {
  /// The bytes that reads return, including unsynced writes.
  package var content: [UInt8] = []
  /// The bytes that have been synced.
  package var durable: [UInt8] = []
  /// The sectors written since the last sync, in the order of their first write.
  package var dirtySectors: [Int] = []

  mutating func write(_ bytes: RawSpan, at offset: Int) {
    let end = offset + bytes.byteCount
    guard bytes.byteCount > 0 else { return }
    if end > content.count { resize(to: end) }
    unsafe bytes.withUnsafeBytes { source in
      unsafe content.withUnsafeMutableBytes { target in
        unsafe UnsafeMutableRawBufferPointer(rebasing: target[offset..<end]).copyMemory(
          from: source)
      }
    }
    let sectors = offset / DiskState.sectorBytes...(end - 1) / DiskState.sectorBytes
    let dirty = Set(dirtySectors.lazy.filter(sectors.contains))
    dirtySectors += sectors.lazy.filter { !dirty.contains($0) }
  }

  mutating func resize(to size: Int) {
    if size < content.count {
      content.removeLast(content.count - size)
      dirtySectors.removeAll { $0 * DiskState.sectorBytes >= size }
    } else {
      Self.extend(&content, to: size)
    }
  }

  private static let zeros = [UInt8](repeating: 0, count: 64 << 10)

  /// Appends zeros by copying chunks, because debug builds append repeated elements byte by byte.
  static func extend(_ bytes: inout [UInt8], to size: Int) {
    while bytes.count < size {
      bytes.append(contentsOf: zeros[..<min(size - bytes.count, zeros.count)])
    }
  }

  /// Makes the dirty sectors and the file size durable. Sectors that a failed sync marked clean are
  /// not written.
  mutating func syncPending() {
    let size = content.count
    if durable.count > size { durable.removeLast(durable.count - size) }
    Self.extend(&durable, to: size)
    var rest = dirtySectors[...]
    while let first = rest.popFirst() {
      var last = first
      while rest.first == last + 1 { last = rest.removeFirst() }
      let range =
        DiskState.byteRange(first, size).lowerBound..<DiskState.byteRange(last, size).upperBound
      durable.replaceSubrange(range, with: content[range])
    }
    dirtySectors = []
  }

  /// The dirty sectors that differ from their durable contents.
  package var unsyncedSectors: [Int] {
    dirtySectors.filter { sector in
      let range = DiskState.byteRange(sector, content.count)
      guard !range.isEmpty else { return false }
      if range.upperBound <= durable.count { return content[range] != durable[range] }
      return range.contains { content[$0] != ($0 < durable.count ? durable[$0] : 0) }
    }
  }
}

/// A directory change that is not yet durable.
enum DirectoryChange: Sendable {
  case set(String, Int)
  case remove(String)
  case move(String, String, Int)

  /// The path that determines which directory must be synced. For a rename, this is the
  /// destination.
  var name: String {
    switch self {
    case .set(let name, _), .remove(let name), .move(_, let name, _): name
    }
  }

  func apply(to entries: inout [String: Int]) {
    switch self {
    case .set(let name, let inode): entries[name] = inode
    case .remove(let name): entries[name] = nil
    case .move(let from, let to, let inode):
      entries[from] = nil
      entries[to] = inode
    }
  }
}

extension String {
  /// Whether this relative path names a file in a subdirectory of the log directory.
  package var isInSubdirectory: Bool { utf8.contains(UInt8(ascii: "/")) }
}

/// The contents of a simulated disk, split into durable data and unsynced changes.
///
/// A file sync persists only that file's data and size. A directory sync persists only that
/// directory's entries. Copies are cheap, so a test can save the state at every crash point.
package struct DiskState: Sendable {
  package static let sectorBytes = 512

  /// All files, indexed by inode number.
  package var inodes: [SimulatedInode] = []
  /// The inode number of each path, including unsynced directory changes.
  package var entries: [String: Int] = [:]
  /// The directory entries that have been synced.
  var durableEntries: [String: Int] = [:]
  var pendingEntries: [DirectoryChange] = []

  /// Returns the byte range of a sector, clamped to the file size.
  package static func byteRange(_ sector: Int, _ size: Int) -> Range<Int> {
    let start = min(sector * Self.sectorBytes, size)
    return start..<min((sector + 1) * Self.sectorBytes, size)
  }

  /// Returns the complete sectors that contain a nonzero byte.
  package static func writtenSectors(_ content: [UInt8]) -> [Int] {
    (0..<content.count / sectorBytes).filter {
      content[byteRange($0, content.count)].contains { $0 != 0 }
    }
  }

  /// The state after a power loss that discards all unsynced changes.
  package var synced: DiskState {
    let files = durableEntries.sorted { $0.key < $1.key }
    return DiskImage(files: files.map { ($0.key, inodes[$0.value].durable) }).state
  }

  mutating func link(_ name: String, _ inode: Int) {
    entries[name] = inode
    pendingEntries.append(.set(name, inode))
  }

  mutating func unlink(_ name: String) {
    entries[name] = nil
    pendingEntries.append(.remove(name))
  }

  /// Simulates `fsync` on a directory. `prefix` is empty for the log directory, or names a
  /// subdirectory such as `quarantine/`.
  mutating func syncEntries(prefix: String) {
    var remaining: [DirectoryChange] = []
    for entry in pendingEntries {
      let isInDirectory =
        prefix.isEmpty ? !entry.name.isInSubdirectory : entry.name.hasPrefix(prefix)
      if isInDirectory { entry.apply(to: &durableEntries) } else { remaining.append(entry) }
    }
    pendingEntries = remaining
  }
}

/// The files on a disk after a crash, sorted by name.
package struct DiskImage: Sendable {
  package var files: [(name: String, content: [UInt8])]
  /// Whether the crash filled a sector with garbage.
  package var hasGarbage = false
  /// The ways in which the crash affected unsynced changes.
  package var outcomes: Set<CrashOutcome> = []

  package init(
    files: [(name: String, content: [UInt8])], hasGarbage: Bool = false,
    outcomes: Set<CrashOutcome> = []
  ) {
    self.files = files
    self.hasGarbage = hasGarbage
    self.outcomes = outcomes
  }

  /// A disk state in which all files of this image are durable.
  package var state: DiskState {
    var state = DiskState()
    for (i, file) in files.enumerated() {
      state.inodes.append(SimulatedInode(content: file.content, durable: file.content))
      state.entries[file.name] = i
    }
    state.durableEntries = state.entries
    return state
  }

  /// A hash of the file names and contents, used to deduplicate images.
  package var hash: UInt64 {
    var hash: UInt64 = 0xCBF2_9CE4_8422_2325
    for file in files {
      for byte in file.name.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01B3 }
      let crc = unsafe CRC32C.checksum(file.content.span.bytes)
      hash = (hash ^ UInt64(crc)) &* 0x100_0000_01B3
      hash = (hash ^ UInt64(file.content.count)) &* 0x100_0000_01B3
    }
    return hash
  }
}
