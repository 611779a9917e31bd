import LogBuffers
package import LogFormat
package import SimulatedIO

/// Determines which unsynced directory changes can survive a crash.
package enum DirectoryModel: Sendable {
  /// Any prefix of the changes can survive.
  case ordered
  /// Any subset of the changes can survive.
  case weak
}

/// Generates the disk images that a power loss can produce from a `DiskState`.
///
/// The images follow the crash model in `Docs/Internals/Durability.md`:
///
/// - Any subset of the unsynced sectors may persist. A sector never mixes old and new bytes.
/// - A sector that was being written may read as zeros or, optionally, as garbage.
/// - Files may have their old or their new size.
/// - Directory changes persist according to the `DirectoryModel`.
package struct CrashImages {
  let state: DiskState
  let directory: DirectoryModel
  /// Whether a sector that was being written may contain garbage.
  let allowsGarbage: Bool
  /// The maximum number of unsynced sectors for which all subsets are generated. Above this limit,
  /// subsets are sampled.
  package var exhaustiveMax = 8

  package init(
    state: DiskState, directory: DirectoryModel, allowsGarbage: Bool, exhaustiveMax: Int = 8
  ) {
    self.state = state
    self.directory = directory
    self.allowsGarbage = allowsGarbage
    self.exhaustiveMax = exhaustiveMax
  }

  private struct UnsyncedSector {
    var inode: Int
    var sector: Int
  }

  /// The contents of an unsynced sector after the crash.
  private enum SectorOutcome {
    case old, new, zero, garbage

    var crashOutcome: CrashOutcome {
      switch self {
      case .old: .dropped
      case .new: .kept
      case .zero: .zero
      case .garbage: .garbage
      }
    }
  }

  /// The outcome of each unsynced sector, by its position. The number of choices grows with the
  /// number of sectors, so arrays would take quadratic memory.
  private typealias SectorChoice = (Int) -> SectorOutcome

  /// Calls `body` with each image until `body` returns `false`.
  package func forEach(using random: inout SplitMix64, _ body: (DiskImage) -> Bool) {
    let sectors = unsyncedSectors
    let sizes = resizedInodes
    for entries in directoryChoices(using: &random) {
      for outcomes in sectorChoices(sectors, using: &random) {
        // Either all resized files keep their new size, or all revert to their old size.
        guard body(image(entries, sectors, outcomes, oldSizes: [])) else { return }
        guard sizes.isEmpty || body(image(entries, sectors, outcomes, oldSizes: sizes)) else {
          return
        }
      }
    }
  }

  /// Returns one image, chosen at random.
  package func randomImage(using random: inout SplitMix64) -> DiskImage {
    let sectors = unsyncedSectors
    let entries = directoryChoices(using: &random)
    let outcomes = sectorChoices(sectors, using: &random)
    let sizes = random.next() & 1 == 0 ? resizedInodes : []
    return image(
      entries[Int(random.next() % UInt64(entries.count))], sectors,
      outcomes[Int(random.next() % UInt64(outcomes.count))], oldSizes: sizes)
  }

  private var unsyncedSectors: [UnsyncedSector] {
    state.inodes.enumerated().flatMap { inode, content in
      content.unsyncedSectors.map { UnsyncedSector(inode: inode, sector: $0) }
    }
  }

  /// The inode numbers of files whose size changed since their last sync.
  private var resizedInodes: Set<Int> {
    Set(
      state.inodes.indices.filter {
        state.inodes[$0].content.count != state.inodes[$0].durable.count
      })
  }

  private func directoryChoices(using random: inout SplitMix64) -> [[String: Int]] {
    let pending = state.pendingEntries
    var choices: [[String: Int]] = []
    switch directory {
    case .ordered:
      var entries = state.durableEntries
      choices.append(entries)
      for change in pending {
        change.apply(to: &entries)
        choices.append(entries)
      }
    case .weak:
      let subsetCount = 1 << min(pending.count, 5)
      for mask in 0..<subsetCount {
        var entries = state.durableEntries
        for (i, change) in pending.enumerated() {
          let persists = i < 5 ? mask & (1 << i) != 0 : random.next() & 1 == 0
          if persists { change.apply(to: &entries) }
        }
        choices.append(entries)
      }
    }
    return choices
  }

  private func sectorChoices(_ sectors: [UnsyncedSector], using random: inout SplitMix64)
    -> [SectorChoice]
  {
    let count = sectors.count
    var choices: [SectorChoice] = []
    if count <= exhaustiveMax {
      for mask in 0..<(1 << count) {
        choices.append { mask & (1 << $0) != 0 ? .new : .old }
      }
    } else {
      choices.append { _ in .old }
      choices.append { _ in .new }
      for i in 0..<count {
        choices.append { $0 < i ? .new : .old }
        choices.append { $0 == i ? .old : .new }
        choices.append { $0 == i ? .new : .old }
      }
      for _ in 0..<8 {
        let persists = (0..<count).map { _ in random.next() & 1 == 0 }
        choices.append { persists[$0] ? .new : .old }
      }
    }
    for i in 0..<count {
      choices.append { $0 < i ? .new : $0 == i ? .zero : .old }
      choices.append { $0 == i ? .zero : .new }
      if allowsGarbage {
        choices.append { $0 < i ? .new : $0 == i ? .garbage : .old }
        choices.append { $0 == i ? .garbage : .new }
      }
    }
    return choices + twoFileCorruptions(sectors)
  }

  /// Returns outcomes that corrupt the unsynced sectors of two files at once. These catch code that
  /// overwrites both copies of redundant data without a sync in between.
  private func twoFileCorruptions(_ sectors: [UnsyncedSector]) -> [SectorChoice] {
    let files = Set(sectors.map(\.inode)).sorted()
    var choices: [SectorChoice] = []
    for (i, first) in files.enumerated() {
      for second in files[(i + 1)...] {
        for outcome in allowsGarbage ? [SectorOutcome.zero, .garbage] : [.zero] {
          choices.append { [first, second].contains(sectors[$0].inode) ? outcome : .new }
        }
      }
    }
    return choices
  }

  private func image(
    _ entries: [String: Int], _ sectors: [UnsyncedSector], _ choice: SectorChoice,
    oldSizes: Set<Int>
  ) -> DiskImage {
    var contents: [Int: [UInt8]] = [:]
    for inode in Set(entries.values) {
      let file = state.inodes[inode]
      var content = file.durable
      let size = oldSizes.contains(inode) ? file.durable.count : file.content.count
      if content.count > size { content.removeLast(content.count - size) }
      SimulatedInode.extend(&content, to: size)
      contents[inode] = content
    }
    var observed: Set<CrashOutcome> = oldSizes.isDisjoint(with: contents.keys) ? [] : [.oldSize]
    if entries != state.entries { observed.insert(.oldEntries) }
    var outcomesByFile: [Int: Set<CrashOutcome>] = [:]
    for (position, pending) in sectors.enumerated() where contents[pending.inode] != nil {
      let outcome = choice(position)
      let size = contents[pending.inode]!.count
      let range = DiskState.byteRange(pending.sector, size)
      guard !range.isEmpty else { continue }
      let source = state.inodes[pending.inode].content
      outcomesByFile[pending.inode, default: []].insert(outcome.crashOutcome)
      switch outcome {
      case .old: break
      case .new: contents[pending.inode]!.replaceSubrange(range, with: source[range])
      case .zero:
        contents[pending.inode]!.replaceSubrange(range, with: repeatElement(0, count: range.count))
      case .garbage:
        contents[pending.inode]!.replaceSubrange(
          range, with: repeatElement(0x5C, count: range.count))
      }
    }
    for fileOutcomes in outcomesByFile.values {
      observed.formUnion(fileOutcomes)
      if fileOutcomes.isSuperset(of: [.kept, .dropped]) { observed.insert(.torn) }
    }
    let files = entries.sorted { $0.key < $1.key }.map { ($0.key, contents[$0.value]!) }
    return DiskImage(files: files, hasGarbage: observed.contains(.garbage), outcomes: observed)
  }
}

extension SimulatedInode {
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

extension DiskImage {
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
