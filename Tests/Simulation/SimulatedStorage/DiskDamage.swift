package import LogFormat
package import SimulatedIO

/// A change that a faulty device, file system or operator makes to the synced contents of one file.
package struct DiskDamage: Sendable {
  /// The type of damage. A block is either a sector or a page.
  package enum Kind: Sendable, CaseIterable {
    case bitFlip, garbageBlock, zeroedBlock, zeroedTail, zeroedFile
    /// A block or the entire file reverts to contents that were synced earlier.
    case staleBlock, staleFile
    /// A block receives the contents of another block on the same disk.
    case misdirectedBlock
    case truncatedFile, deletedFile
  }

  package let kind: Kind
  package let file: String
  /// The synced contents before the damage.
  package let original: [UInt8]
  /// The contents after the damage, or `nil` if the file is deleted.
  package let damaged: [UInt8]?

  /// Creates damage that flips one bit of the byte at `offset`.
  package init(flippingBytesAt offsets: [Int], of file: String, contents: [UInt8]) {
    var bytes = contents
    for offset in offsets { bytes[offset] ^= 1 << (offset % 8) }
    (kind, self.file, original, damaged) = (.bitFlip, file, contents, bytes)
  }

  /// Creates damage at a random position in the written part of a file.
  ///
  /// Stale contents come from `earlier`. Returns `nil` if the file would not change.
  package init?(
    _ kind: Kind, to file: String, in state: DiskState, earlier: DiskState?,
    using random: inout SplitMix64
  ) {
    guard let original = state.syncedContents(of: file) else { return nil }
    let blockBytes = random.next() % 2 == 0 ? Layout.sector : Layout.page
    let block = Self.randomBlock(of: original, blockBytes, &random)
    guard !block.isEmpty else { return nil }
    // Prefer the start of the block, because the rest is often padding.
    let spread = random.next() % 2 == 0 ? block.count : min(block.count, 200)
    let offset = block.lowerBound + Int(random.next() % UInt64(spread))
    let tailStart = random.next() % 4 == 0 ? offset : block.lowerBound
    var bytes = original
    func overwrite(_ range: Range<Int>, with source: ArraySlice<UInt8> = []) {
      let zeros = repeatElement(UInt8(0), count: max(0, range.count - source.count))
      bytes.replaceSubrange(range, with: source.prefix(range.count) + zeros)
    }
    switch kind {
    case .bitFlip: bytes[offset] ^= 1 << (random.next() % 8)
    case .garbageBlock: for i in block { bytes[i] = UInt8(truncatingIfNeeded: random.next()) }
    case .zeroedBlock: overwrite(block)
    case .zeroedTail: overwrite(tailStart..<bytes.count)
    case .zeroedFile: overwrite(bytes.indices)
    case .staleBlock:
      guard let stale = earlier?.syncedContents(of: file) else { return nil }
      overwrite(block, with: stale.dropFirst(block.lowerBound))
    case .staleFile:
      guard let stale = earlier?.syncedContents(of: file) else { return nil }
      bytes = stale
    case .misdirectedBlock:
      let name = random.next() % 2 == 0 ? file : random.pick(from: state.syncedFiles)
      guard let source = name.flatMap(state.syncedContents) else { return nil }
      overwrite(block, with: source[Self.randomBlock(of: source, blockBytes, &random)])
    case .truncatedFile: bytes.removeSubrange(tailStart...)
    case .deletedFile: bytes = []
    }
    guard bytes != original else { return nil }
    (self.kind, self.file, self.original) = (kind, file, original)
    damaged = kind == .deletedFile ? nil : bytes
  }

  /// Chooses a written block, with a preference for the last ones and for the start of a page.
  private static func randomBlock(
    of contents: [UInt8], _ blockBytes: Int, _ random: inout SplitMix64
  ) -> Range<Int> {
    var sectors = DiskState.writtenSectors(contents)
    if random.next() % 2 == 0 { sectors = sectors.suffix(2 * Layout.page / Layout.sector) }
    let alignment = random.next() % 2 == 0 ? Layout.page : blockBytes
    let start = (random.pick(from: sectors) ?? 0) * Layout.sector / alignment * alignment
    return start..<min(start + blockBytes, contents.count)
  }

  /// Whether the file still exists and has its original size.
  package var preservesSize: Bool { damaged?.count == original.count }

  /// Returns whether any byte in a range of the original file is changed or removed.
  package func affects(_ range: Range<Int>) -> Bool {
    guard let damaged, range.upperBound <= damaged.count else { return true }
    return damaged[range] != original[range]
  }

  /// The byte ranges of the sectors that are changed or removed.
  package var sectors: [Range<Int>] {
    (0..<(original.count + Layout.sector - 1) / Layout.sector)
      .map { DiskState.byteRange($0, original.count) }.filter(affects)
  }

  /// Damages the file on the device and in the page cache. Unsynced writes survive if the damage
  /// preserves the size of the file.
  package func apply(to state: inout DiskState) {
    guard let inode = state.entries[file] else { return }
    guard let damaged else {
      state.entries[file] = nil
      return state.durableEntries[file] = nil
    }
    guard preservesSize else {
      state.inodes[inode].content = damaged
      state.inodes[inode].durable = damaged
      state.inodes[inode].dirtySectors = []
      return
    }
    state.inodes[inode].durable = damaged
    for range in sectors
    where range.upperBound <= state.inodes[inode].content.count
      && !state.inodes[inode].dirtySectors.contains(range.lowerBound / Layout.sector)
    {
      state.inodes[inode].content.replaceSubrange(range, with: damaged[range])
    }
  }

  /// Returns whether the file still contains a sector that this damage overwrote in place.
  package func remains(in state: DiskState) -> Bool {
    guard preservesSize, let damaged, let inode = state.durableEntries[file] else { return false }
    let contents = state.inodes[inode].durable
    return sectors.contains { $0.upperBound <= contents.count && contents[$0] == damaged[$0] }
  }
}

extension DiskDamage: CustomStringConvertible {
  package var description: String {
    let first = zip(original, damaged ?? []).prefix { $0 == $1 }.count
    return "\(kind) in \(file) at bytes \(first)..<\(sectors.last?.upperBound ?? first)"
  }
}

extension DiskState {
  /// Returns the complete sectors that contain a nonzero byte.
  package static func writtenSectors(_ content: [UInt8]) -> [Int] {
    (0..<content.count / sectorBytes).filter {
      content[byteRange($0, content.count)].contains { $0 != 0 }
    }
  }

  /// The sorted names of the files in the log directory whose directory entries are synced.
  package var syncedFiles: [String] {
    entries.filter { !$0.key.isInSubdirectory && durableEntries[$0.key] == $0.value }.keys.sorted()
  }

  /// Returns the synced contents of a file, or `nil` unless its directory entry is synced.
  package func syncedContents(of file: String) -> [UInt8]? {
    guard let inode = entries[file], durableEntries[file] == inode else { return nil }
    return inodes[inode].durable
  }
}

extension SplitMix64 {
  /// Returns a random element. Unlike `randomElement`, the choice is the same in all Swift
  /// versions.
  package mutating func pick<Element>(from elements: [Element]) -> Element? {
    elements.isEmpty ? nil : elements[Int(next() % UInt64(elements.count))]
  }
}
