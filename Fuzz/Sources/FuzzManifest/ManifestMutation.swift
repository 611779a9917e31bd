import FuzzSupport
import LogBuffers
import LogFormat

// Structure-aware mutations of manifest files.
extension Mutation {
  /// Mutates the bytes, edits or fields of a manifest copy, then applies random checksum fixups.
  mutating func mutateManifests() {
    if oneIn(12) { return mutateAll() }
    guard var input = ManifestInput(bytes) else { return mutateAll() }
    let i = below(2)
    switch below(10) {
    case 0: input.sampleByte = byte()
    case 1: input.flags = byte()
    case 2: input.copies[i] = input.copies[1 - i]
    case 3: input.copies[i].removeLast(below(input.copies[i].count))
    case 4, 5: mutateBytes(&input.copies[i])
    default: mutateEdits(&input.copies[i])
    }
    let fixups = Repairs.drawn(using: &random)
    for i in 0..<2 { ManifestPatch(input.copies[i]).repair(&input.copies[i], fixups) }
    bytes = input.encoded
  }

  private mutating func mutateBytes(_ copy: inout [UInt8]) {
    guard let part = pick(ManifestPatch(copy).parts(copy)) else { return }
    swap(&bytes, &copy)
    mutate(part)
    swap(&bytes, &copy)
  }

  // MARK: Edits

  private mutating func mutateEdits(_ copy: inout [UInt8]) {
    guard copy.count >= Layout.manifestHeader else { return }
    let header = Array(copy[..<Layout.manifestHeader])
    var edits = Self.edits(of: copy)
    guard !edits.isEmpty else { return }
    let position = below(edits.count)
    switch below(8) {
    case 0: edits.remove(at: position)
    case 1: edits.insert(edits[position], at: below(edits.count))
    case 2: edits.swapAt(position, below(edits.count))
    case 3: edits[position].number = twisted(edits[position].number)
    default: mutateChanges(&edits[position].changes, from: edits.flatMap(\.changes))
    }
    copy = header
    var previousChecksum = copy.u32(at: 8)
    for edit in edits {
      let written = edit.encoded(previousChecksum: previousChecksum)
      previousChecksum = written.checksum
      copy += written.bytes.array
    }
    let padding = Layout.pages(copy.count + Layout.sector) - copy.count
    copy += Array(repeating: 0, count: padding)
  }

  private static func edits(of copy: [UInt8]) -> [ManifestEdit] {
    let bytes = Bytes(copy)
    var edits: [ManifestEdit] = []
    var offset = Layout.manifestHeader
    while offset < bytes.count,
      let next = try? ManifestEdit.decode(bytes[offset..<bytes.count].span)
    {
      edits.append(next.edit)
      offset = min(offset + next.extent, bytes.count)
    }
    return edits
  }

  private mutating func mutateChanges(
    _ changes: inout [ManifestChange], from all: [ManifestChange]
  ) {
    guard let other = pick(all) else { return }
    guard !changes.isEmpty else { return changes.append(other) }
    let position = below(changes.count)
    switch below(6) {
    case 0: changes.remove(at: position)
    case 1: changes.insert(other, at: position)
    case 2: changes.swapAt(position, below(changes.count))
    case 3: changes.append(related(to: other))
    default: changes[position] = twisted(changes[position])
    }
  }

  /// If `change` adds a segment, returns another change that refers to the same segment. Otherwise
  /// returns a mutated copy of `change`.
  private mutating func related(to change: ManifestChange) -> ManifestChange {
    guard case .added(let record) = change else { return twisted(change) }
    switch below(6) {
    case 0: return .dropped(record.uid)
    case 1: return .closed(record.uid, ordinal: UInt32(below(8)))
    case 2:
      return .sealed(record.uid, SegmentSeal(size: below(1 << 16), digest: record.headerChecksum))
    case 3:
      let end = SegmentEnd(
        ordinal: UInt32(below(8)), offset: below(8) * Layout.page,
        index: record.previousIndex &+ UInt64(below(4)), term: record.previousTerm,
        checksum: record.headerChecksum, termRuns: [])
      return .ended(record.uid, end, isCut: oneIn(2))
    case 4:
      var other = record
      other.uid = twisted(record.uid)
      other.sequence &+= 1
      other.seal = other.seal ?? SegmentSeal(size: below(1 << 16), digest: record.headerChecksum)
      return .replaced(record.uid, by: other)
    default:
      return .first(record.firstIndex, previousTerm: record.previousTerm)
    }
  }

  // MARK: Fields

  private mutating func twisted(_ value: UInt64) -> UInt64 {
    switch below(8) {
    case 0: 0
    case 1: 1
    case 2: .max
    case 3: 1 << UInt64(below(64))
    case 4: value &+ 1
    case 5: value &- 1
    case 6: value ^ 1 << UInt64(below(64))
    default: UInt64(below(64))
    }
  }

  private mutating func twisted(_ value: UInt32) -> UInt32 {
    UInt32(truncatingIfNeeded: twisted(UInt64(value)))
  }

  /// Returns a non-negative size, which the encoder accepts but the decoder may reject.
  private mutating func twisted(_ value: Int) -> Int {
    Int(truncatingIfNeeded: twisted(UInt64(value)) & UInt64(Int.max))
  }

  private mutating func twisted(_ uid: UID) -> UID {
    UID(high: uid.high, low: twisted(uid.low))
  }

  private mutating func twisted(_ name: SegmentName) -> SegmentName {
    oneIn(2)
      ? SegmentName(sequence: twisted(name.sequence), firstIndex: name.firstIndex)
      : SegmentName(sequence: name.sequence, firstIndex: twisted(name.firstIndex))
  }

  private mutating func twisted(_ change: ManifestChange) -> ManifestChange {
    switch change {
    case .identity(let group, let incarnation):
      oneIn(2)
        ? .identity(group: twisted(group), incarnation: incarnation)
        : .identity(group: group, incarnation: twisted(incarnation))
    case .opened(let boot):
      .opened(Boot(counter: twisted(boot.counter), random: boot.random))
    case .closed(let uid, let ordinal): .closed(uid, ordinal: twisted(ordinal))
    case .added(let record): .added(twisted(record))
    case .ended(let uid, let end, let hasDiscardedTail):
      .ended(uid, twisted(end), isCut: oneIn(8) ? !hasDiscardedTail : hasDiscardedTail)
    case .sealed(let uid, let seal): .sealed(uid, twisted(seal))
    case .first(let index, let term):
      oneIn(3)
        ? .first(index, previousTerm: twisted(term)) : .first(twisted(index), previousTerm: term)
    case .dropped(let uid): .dropped(twisted(uid))
    case .droppedName(let name): .droppedName(twisted(name))
    case .forgotten(let name): .forgotten(twisted(name))
    case .replaced(let uid, let record):
      oneIn(4) ? .replaced(twisted(uid), by: record) : .replaced(uid, by: twisted(record))
    }
  }

  private mutating func twisted(_ seal: SegmentSeal) -> SegmentSeal {
    var seal = seal
    if oneIn(2) { seal.size = twisted(seal.size) } else { seal.digest = twisted(seal.digest) }
    return seal
  }

  private mutating func twisted(_ end: SegmentEnd) -> SegmentEnd {
    var end = end
    switch below(7) {
    case 0: end.ordinal = twisted(end.ordinal)
    case 1: end.offset = twisted(end.offset)
    case 2: end.index = twisted(end.index)
    case 3: end.term = twisted(end.term)
    case 4: end.checksum = twisted(end.checksum)
    case 5 where !end.termRuns.isEmpty: end.termRuns.remove(at: below(end.termRuns.count))
    default:
      let run = pick(end.termRuns) ?? TermRun(firstIndex: end.index, term: end.term)
      end.termRuns.insert(
        TermRun(firstIndex: twisted(run.firstIndex), term: twisted(run.term)),
        at: below(end.termRuns.count + 1))
    }
    return end
  }

  private mutating func twisted(_ record: SegmentRecord) -> SegmentRecord {
    var record = record
    switch below(12) {
    case 0: record.uid = twisted(record.uid)
    case 1: record.sequence = twisted(record.sequence)
    case 2: record.salt = twisted(record.salt)
    case 3: record.firstIndex = twisted(record.firstIndex)
    case 4: record.previousTerm = twisted(record.previousTerm)
    case 5: record.headerChecksum = twisted(record.headerChecksum)
    case 6: record.purpose = pick(SegmentPurpose.allCases) ?? .roll
    case 7: record.capacity = twisted(record.capacity)
    case 8: record.durableThrough = twisted(record.durableThrough)
    case 9: record.end = record.end.map { twisted($0) }
    case 10: record.seal = record.seal.map { twisted($0) }
    default: record.isCut.toggle()
    }
    return record
  }
}
