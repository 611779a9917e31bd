import LogBuffers
import LogFormat
import LogStorage
package import SimulatedIO

/// A sample log directory modified by simulated disk faults, operator errors and software bugs.
///
/// Each fault is an 8-byte record in the fuzz input:
///
///     offset size
///          0    1  `FaultKind`
///          1    1  index of the target file
///          2    3  location within the file (little-endian)
///          5    3  operands, whose meaning depends on the kind
///
/// Software bugs are simulated by *forging* metadata: changing a field and then recomputing the
/// checksums. Segment headers, frame headers, footers, manifests and vote files can be forged.
/// Batch bodies can be corrupted, moved and duplicated, but they are not forged. A payload that
/// passes validation must therefore have been appended to a sample log.
package struct DirectoryMutant {
  /// The size of the input header that precedes the records. Its first byte selects the sample.
  package static let headerBytes = 2
  package static let recordBytes = 8

  private enum FaultKind: UInt8, CaseIterable {
    // Disk faults.
    case flipBit, zeroSector, garbageSector, truncate, misdirect, copyPage, swapPages, badSector
    // Changes by an operator or another program.
    case extend, remove, rename, duplicate, exchange, restore
    // Software bugs. The two cases are equivalent, which makes forgeries twice as likely.
    case forge, forgeAlias
  }

  package private(set) var files: [SampleFile]
  package private(set) var faults: [SimulatedFault] = []
  /// Whether every entry lost to the faults must be reported by a finding.
  ///
  /// The value is `false` if the number or kind of the faults could have removed entries without
  /// leaving evidence.
  package private(set) var isDamageDetectable = true
  private var bitFlipCount = 0
  private var erasureCount = 0
  private var pageMoveCount = 0
  private var damagedManifests: Set<String> = []

  /// Applies the faults in `input` to the sample that it selects. Returns `nil` if `input` is
  /// shorter than the header.
  package init?(_ input: [UInt8]) {
    guard input.count >= Self.headerBytes else { return nil }
    files = SampleDirectory.selected(by: input[0]).files
    let starts = stride(
      from: Self.headerBytes, through: input.count - Self.recordBytes, by: Self.recordBytes)
    for start in starts { apply(Array(input[start..<start + Self.recordBytes])) }
  }

  /// Returns a new simulated disk with the modified files and their unreadable sectors.
  package func disk() -> SimulatedDisk {
    let disk = SampleDirectory.disk(files)
    disk.faults = faults
    return disk
  }

  private mutating func apply(_ record: [UInt8]) {
    guard !files.isEmpty else { return }
    let kind = FaultKind.allCases[Int(record[0]) % FaultKind.allCases.count]
    let file = Int(record[1]) % files.count
    let location = Int(record[2]) | Int(record[3]) << 8 | Int(record[4]) << 16
    let operands = Array(record[5...])
    countFault(kind, file)
    defer { isDamageDetectable = isDamageDetectable && !exceedsDetectionLimits }
    switch kind {
    case .flipBit, .zeroSector, .garbageSector, .truncate: corrupt(kind, file, location, operands)
    case .misdirect: misdirect(file, location, from: Int(operands[0]) % files.count)
    case .copyPage, .swapPages:
      let other = operands[2] & 1 == 0 ? file : Int(operands[0]) % files.count
      movePage(file, location & 0xFFF, from: other, location >> 12, swaps: kind == .swapPages)
    case .badSector:
      let sectors = max(files[file].bytes.count / Layout.sector, 1)
      faults.append(.unreadable(file: files[file].name, sector: location % sectors))
    case .extend:
      let tail = Array(repeating: operands[0], count: location % (2 * Layout.page))
      edit(file) { $0 += tail }
    case .remove: files.remove(at: file)
    case .rename: move(file, to: fileName(operands), keepingOriginal: false)
    case .duplicate: move(file, to: fileName(operands), keepingOriginal: true)
    case .exchange:
      let other = Int(operands[0]) % files.count
      let bytes = files[file].bytes
      files[file].bytes = files[other].bytes
      files[other].bytes = bytes
    case .restore:
      // Restore a file from another point in time or from another log.
      let sample = SampleDirectory.selected(by: operands[0])
      let source = sample.files[location % sample.files.count]
      put(source, as: operands[1] & 1 == 0 ? source.name : files[file].name)
    case .forge, .forgeAlias: forge(file, location, operands)
    }
  }

  /// Counts a fault toward the limits in `exceedsDetectionLimits`. If no limit is defined for
  /// `kind`, clears `isDamageDetectable` instead.
  private mutating func countFault(_ kind: FaultKind, _ file: Int) {
    switch kind {
    case .flipBit: bitFlipCount += 1
    case .zeroSector, .garbageSector, .truncate: erasureCount += 1
    case .copyPage, .swapPages: pageMoveCount += 1
    default: isDamageDetectable = false
    }
    recordDamage(file)
  }

  private mutating func recordDamage(_ file: Int) {
    if files[file].isManifest { damagedManifests.insert(files[file].name) }
  }

  /// Whether there are enough faults that entries could be lost without recovery noticing.
  ///
  /// Several overwritten sectors can erase an entire frame or manifest edit and leave no evidence
  /// that it existed. Damage to both manifest copies can erase an edit in the same way.
  private var exceedsDetectionLimits: Bool {
    bitFlipCount > 8 || erasureCount > 3 || pageMoveCount > 2 || damagedManifests.count > 1
  }

  private mutating func edit(_ file: Int, _ body: (inout [UInt8]) -> Void) {
    var bytes = files[file].bytes.array
    body(&bytes)
    files[file].bytes = Bytes(bytes)
  }

  // MARK: Disk faults

  private mutating func corrupt(
    _ kind: FaultKind, _ file: Int, _ location: Int, _ operands: [UInt8]
  ) {
    edit(file) { bytes in
      if kind == .truncate {
        return bytes.removeLast(bytes.count - location % (bytes.count + 1))
      }
      guard !bytes.isEmpty else { return }
      if kind == .flipBit {
        return bytes[location % bytes.count] ^= 1 << (operands[0] & 7)
      }
      var random = SplitMix64(seed: UInt64(operands[0]))
      for i in Self.sector(location, of: bytes) {
        bytes[i] = kind == .zeroSector ? 0 : UInt8(truncatingIfNeeded: random.next())
      }
    }
  }

  private static func sector(_ number: Int, of bytes: [UInt8]) -> Range<Int> {
    let sectors = (bytes.count + Layout.sector - 1) / Layout.sector
    let start = number % max(sectors, 1) * Layout.sector
    return start..<min(start + Layout.sector, bytes.count)
  }

  /// Simulates a misdirected write by copying a sector of `other` over a sector of `file`.
  private mutating func misdirect(_ file: Int, _ location: Int, from other: Int) {
    let source = files[other].bytes.array
    let sector = Array(source[Self.sector(location >> 8, of: source)])
    edit(file) { bytes in
      for (i, value) in zip(Self.sector(location & 0xFF, of: bytes), sector) { bytes[i] = value }
    }
  }

  /// Copies a page over another page, as a misdirected write does, or swaps the two pages.
  private mutating func movePage(
    _ file: Int, _ target: Int, from other: Int, _ source: Int, swaps: Bool
  ) {
    guard let to = Self.page(target, of: files[file]),
      let from = Self.page(source, of: files[other])
    else { return }
    let moved = files[other].bytes[from]
    let replaced = files[file].bytes[to]
    put(moved, at: to, file)
    guard swaps else { return }
    recordDamage(other)
    put(replaced, at: from, other)
  }

  private mutating func put(_ page: Bytes, at range: Range<Int>, _ file: Int) {
    // Treat the damage as undetectable if the page has a sector of zeros. In the last batch, such a
    // sector is indistinguishable from a write torn by power loss.
    if Self.hasZeroSector(page) { isDamageDetectable = false }
    edit(file) { $0.replaceSubrange(range, with: page.array) }
  }

  /// Returns the byte range of page `number` modulo the page count, or `nil` if the file is shorter
  /// than one page.
  private static func page(_ number: Int, of file: SampleFile) -> Range<Int>? {
    let pages = file.bytes.count / Layout.page
    guard pages > 0 else { return nil }
    let start = number % pages * Layout.page
    return start..<start + Layout.page
  }

  private static func hasZeroSector(_ page: Bytes) -> Bool {
    let bytes = page.array
    return stride(from: 0, to: bytes.count, by: Layout.sector).contains { start in
      bytes[start..<start + Layout.sector].allSatisfy { $0 == 0 }
    }
  }

  // MARK: Operator errors

  private func fileName(_ operands: [UInt8]) -> String {
    switch operands[0] % 8 {
    case 0: SegmentName(sequence: UInt64(operands[1]), firstIndex: UInt64(operands[2])).description
    case 1: SegmentName(sequence: .max - UInt64(operands[1] & 1), firstIndex: 1).description
    case 2: SegmentName(sequence: 1, firstIndex: .max - UInt64(operands[1] & 1)).description
    case 3: "spare-\(operands[1])"
    case 4: ManifestHeader.temporaryName
    case 5: "notes.txt"
    case 6: "reserve"
    default: files[Int(operands[1]) % files.count].name
    }
  }

  private mutating func move(_ file: Int, to name: String, keepingOriginal: Bool) {
    let moved = files[file]
    if !keepingOriginal { files.remove(at: file) }
    put(moved, as: name)
  }

  private mutating func put(_ file: SampleFile, as name: String) {
    files.removeAll { $0.name == name }
    files.append(SampleFile(name: name, bytes: file.bytes))
  }

  // MARK: Software bugs

  /// Changes a metadata field and recomputes the checksums.
  private mutating func forge(_ file: Int, _ location: Int, _ operands: [UInt8]) {
    let target = files[file]
    edit(file) { bytes in
      let fixups: Fixups =
        operands[2] & 0x80 == 0 ? .outsideBatches : .outsideBatches.subtracting([.chain, .numbers])
      if target.isSegment {
        let patch = SegmentPatch(bytes)
        Self.mutateField(patch.metadataRanges(bytes), location, operands, &bytes)
        patch.fixUp(&bytes, fixups.subtracting(.numbers))
      } else if target.isManifest {
        let patch = ManifestPatch(bytes)
        Self.mutateField(patch.parts(bytes), location, operands, &bytes)
        patch.fixUp(&bytes, fixups)
      } else if target.isVote {
        Self.mutateField([0..<min(VotePatch.fieldBytes, bytes.count)], location, operands, &bytes)
        VotePatch.fixUp(&bytes, fixups)
      }
    }
  }

  /// Changes an integer of 1, 2, 4 or 8 bytes in one of `parts`.
  private static func mutateField(
    _ parts: [Range<Int>], _ location: Int, _ operands: [UInt8], _ bytes: inout [UInt8]
  ) {
    guard !parts.isEmpty else { return }
    let part = parts[location & 0xFF % parts.count]
    guard !part.isEmpty else { return }
    let offset = part.lowerBound + (location >> 8) % part.count
    // Stay within the part, because the following bytes may belong to a batch body.
    let width = min(1 << Int(operands[0] & 3), part.upperBound - offset)
    var value: UInt64 = 0
    for i in 0..<width { value |= UInt64(bytes[offset + i]) << UInt64(i * 8) }
    value = forged(value, operands[0] >> 2, UInt64(operands[1]))
    for i in 0..<width { bytes[offset + i] = UInt8(truncatingIfNeeded: value >> UInt64(i * 8)) }
  }

  private static func forged(_ value: UInt64, _ operation: UInt8, _ operand: UInt64) -> UInt64 {
    switch operation % 8 {
    case 0: operand
    case 1: 0
    case 2: .max
    case 3: value &+ 1
    case 4: value &- 1
    case 5: value &+ operand
    case 6: value ^ 1 << (operand % 64)
    default: 1 << (operand % 64)
    }
  }

  // MARK: Seeds

  /// Returns one seed for each unmodified sample, and one for each pair of sample and fault kind.
  package static func seeds() -> [SeedCorpus.Seed] {
    var seeds: [SeedCorpus.Seed] = []
    for (i, sample) in SampleDirectory.all.enumerated() {
      seeds.append((sample.name, [UInt8(i), 0]))
      for kind in FaultKind.allCases {
        let file = (i + Int(kind.rawValue)) % sample.files.count
        let location = [UInt8(i * 37 & 0xFF), 17, 0]
        let record = [kind.rawValue, UInt8(file)] + location + [UInt8(file), 1, 0]
        seeds.append(("\(sample.name)-\(kind)", [UInt8(i), 0] + record))
      }
    }
    return seeds
  }
}
