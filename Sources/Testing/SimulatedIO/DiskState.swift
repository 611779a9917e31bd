// DiskState: a disk between syncs, as a value. What is durable, what is pending, what a crash may
// leave of it.
//
// What must always hold: a sync moves exactly the pending sectors of one file to the durable side;
// a directory sync moves exactly the pending entries. Copying the value is cheap, so that a crash
// can be tried at every step.

import LogBuffers

/// A file, whatever names it has.
package struct SimulatedInode: Sendable {
  /// What a reader sees.
  package var content: [UInt8] = []
  /// What a crash cannot take away.
  package var durable: [UInt8] = []
  /// Sectors that were written since the last sync, in order of their first write.
  package var dirty: [Int] = []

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
    for sector in offset / DiskState.sector...(end - 1) / DiskState.sector
    where !dirty.contains(sector) {
      dirty.append(sector)
    }
  }

  mutating func resize(to size: Int) {
    if size < content.count {
      content.removeLast(content.count - size)
      dirty.removeAll { $0 * DiskState.sector >= size }
    } else {
      Self.extend(&content, to: size)
    }
  }

  private static let zeros = [UInt8](repeating: 0, count: 64 << 10)

  /// In pieces that are copied whole: a debug build goes through other zeros one by one.
  private static func extend(_ bytes: inout [UInt8], to size: Int) {
    while bytes.count < size {
      bytes.append(contentsOf: zeros[..<min(size - bytes.count, zeros.count)])
    }
  }

  /// Makes the dirty sectors and the size durable. A sector whose page a failed sync left clean is
  /// not dirty, and so not written: the lie that follows such a failure.
  mutating func syncPending() {
    let size = content.count
    if durable.count > size { durable.removeLast(durable.count - size) }
    Self.extend(&durable, to: size)
    for sector in dirty {
      let range = DiskState.range(sector, size)
      durable.replaceSubrange(range, with: content[range])
    }
    dirty = []
  }

  /// Sectors that a crash may still take back.
  package var pending: [Int] {
    dirty.filter { sector in
      let range = DiskState.range(sector, content.count)
      guard !range.isEmpty else { return false }
      if range.upperBound <= durable.count { return content[range] != durable[range] }
      return range.contains { content[$0] != ($0 < durable.count ? durable[$0] : 0) }
    }
  }
}

/// A change of the directory that is not durable yet.
enum PendingEntry: Sendable {
  case set(String, Int)
  case remove(String)
  case move(String, String, Int)

  /// The name that says which directory this is in.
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
  /// True for the name of a file in a directory below the log's own.
  package var isInSubdirectory: Bool { utf8.contains(UInt8(ascii: "/")) }
}

package struct DiskState: Sendable {
  package static let sector = 512

  /// By inode number.
  package var inodes: [SimulatedInode] = []
  /// What a reader sees.
  package var entries: [String: Int] = [:]
  /// What a crash cannot take away.
  var durableEntries: [String: Int] = [:]
  var pendingEntries: [PendingEntry] = []

  package static func range(_ sector: Int, _ size: Int) -> Range<Int> {
    let start = min(sector * Self.sector, size)
    return start..<min((sector + 1) * Self.sector, size)
  }

  /// Those that hold anything but zeros.
  package static func writtenSectors(_ content: [UInt8]) -> [Int] {
    (0..<content.count / sector).filter { content[range($0, content.count)].contains { $0 != 0 } }
  }

  /// What a power cut leaves if nothing has arrived that was not synced.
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

  /// fsync of the directory that `prefix` names: "" for the log's own, "quarantine/" for that one.
  mutating func syncEntries(prefix: String) {
    var later: [PendingEntry] = []
    for entry in pendingEntries {
      let belongs = prefix.isEmpty ? !entry.name.isInSubdirectory : entry.name.hasPrefix(prefix)
      if belongs { entry.apply(to: &durableEntries) } else { later.append(entry) }
    }
    pendingEntries = later
  }
}

/// What is on a disk after a crash: files by name, sorted.
package struct DiskImage: Sendable {
  package var files: [(name: String, content: [UInt8])]
  /// True when a sector holds what nobody wrote.
  package var hasGarbage = false
  /// What the crash made of what was not synced.
  package var fates: Set<CrashOutcome> = []

  package init(
    files: [(name: String, content: [UInt8])], hasGarbage: Bool = false,
    fates: Set<CrashOutcome> = []
  ) {
    self.files = files
    self.hasGarbage = hasGarbage
    self.fates = fates
  }

  /// A disk that holds this image, all of it durable.
  package var state: DiskState {
    var state = DiskState()
    for (i, file) in files.enumerated() {
      state.inodes.append(SimulatedInode(content: file.content, durable: file.content))
      state.entries[file.name] = i
    }
    state.durableEntries = state.entries
    return state
  }

  /// Tells images apart.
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
