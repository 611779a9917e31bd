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
  package static func extend(_ bytes: inout [UInt8], to size: Int) {
    if size > 2 * bytes.capacity { bytes.reserveCapacity(size) }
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
}

/// A directory change that is not yet durable.
package enum DirectoryChange: Sendable {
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

  package func apply(to entries: inout [String: Int]) {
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
  package var durableEntries: [String: Int] = [:]
  package internal(set) var pendingEntries: [DirectoryChange] = []

  /// Returns the byte range of a sector, clamped to the file size.
  package static func byteRange(_ sector: Int, _ size: Int) -> Range<Int> {
    let start = min(sector * Self.sectorBytes, size)
    return start..<min((sector + 1) * Self.sectorBytes, size)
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

/// The effect of a crash on an unsynced change. Tests require coverage of every case.
package enum CrashOutcome: String, Sendable, CaseIterable {
  /// A sector has its new contents.
  case kept
  /// A sector has its old contents.
  case dropped
  /// A sector that was being written reads as zeros.
  case zero
  /// A sector that was being written reads as garbage.
  case garbage
  /// Within one file, some sector writes persisted and others were lost.
  case torn
  /// A file reverted to its size at the last sync.
  case oldSize
  /// At least one directory change was lost.
  case oldEntries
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
}
