import FuzzSupport
import LogBuffers
import LogFormat

// Structure-aware mutations of manifest files.
extension Mutation {
  /// Applies one random mutation to an encoded `ManifestInput`.
  ///
  /// Most mutations change the bytes, edits or fields of one manifest copy, and then recompute a
  /// random subset of the checksums (see `Fixups`).
  mutating func mutateManifests() {
    if oneIn(12) { return mutateAll() }
    guard var input = ManifestInput(bytes) else { return mutateAll() }
    let i = randomBelow(2)
    switch randomBelow(10) {
    case 0: input.sampleByte = randomByte()
    case 1: input.flags = randomByte()
    case 2: input.copies[i] = input.copies[1 - i]
    case 3: input.copies[i].removeLast(randomBelow(input.copies[i].count))
    case 4, 5: mutateBytes(&input.copies[i])
    default: mutateEdits(&input.copies[i])
    }
    let fixups = Fixups.random(using: &random)
    for i in 0..<2 { ManifestPatch(input.copies[i]).fixUp(&input.copies[i], fixups) }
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
    let position = randomBelow(edits.count)
    switch randomBelow(8) {
    case 0: edits.remove(at: position)
    case 1: edits.insert(edits[position], at: randomBelow(edits.count))
    case 2: edits.swapAt(position, randomBelow(edits.count))
    case 3: edits[position].number = mutated(edits[position].number)
    default: mutateChanges(&edits[position].changes, from: edits.flatMap(\.changes))
    }
    copy = header
    var previousChecksum = copy.u32(at: 8)
    for edit in edits {
      let written = edit.encoded(previousChecksum: previousChecksum)
      previousChecksum = written.checksum
      copy += written.bytes.array
    }
    let padding = Layout.roundUpToPage(copy.count + Layout.sector) - copy.count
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
    let position = randomBelow(changes.count)
    switch randomBelow(6) {
    case 0: changes.remove(at: position)
    case 1: changes.insert(other, at: position)
    case 2: changes.swapAt(position, randomBelow(changes.count))
    case 3: changes.append(relatedChange(to: other))
    default: changes[position] = mutated(changes[position])
    }
  }

  /// If `change` adds a segment, returns another change derived from that segment's record.
  /// Otherwise returns a mutated copy of `change`.
  private mutating func relatedChange(to change: ManifestChange) -> ManifestChange {
    guard case .added(let record) = change else { return mutated(change) }
    switch randomBelow(6) {
    case 0: return .dropped(record.uid)
    case 1: return .closed(record.uid, ordinal: UInt32(randomBelow(8)))
    case 2:
      return .sealed(
        record.uid, SegmentSeal(size: randomBelow(1 << 16), digest: record.headerChecksum))
    case 3:
      let end = SegmentEnd(
        ordinal: UInt32(randomBelow(8)), offset: randomBelow(8) * Layout.page,
        index: record.previousIndex &+ UInt64(randomBelow(4)), term: record.previousTerm,
        checksum: record.headerChecksum, termRuns: [])
      return .ended(record.uid, end, hasDiscardedTail: oneIn(2))
    case 4:
      var other = record
      other.uid = mutated(record.uid)
      other.sequence &+= 1
      other.seal =
        other.seal ?? SegmentSeal(size: randomBelow(1 << 16), digest: record.headerChecksum)
      return .replaced(record.uid, by: other)
    default:
      return .logStart(record.firstIndex, previousTerm: record.previousTerm)
    }
  }

  // MARK: Fields

  private mutating func mutated(_ value: UInt64) -> UInt64 {
    switch randomBelow(8) {
    case 0: 0
    case 1: 1
    case 2: .max
    case 3: 1 << UInt64(randomBelow(64))
    case 4: value &+ 1
    case 5: value &- 1
    case 6: value ^ 1 << UInt64(randomBelow(64))
    default: UInt64(randomBelow(64))
    }
  }

  private mutating func mutated(_ value: UInt32) -> UInt32 {
    UInt32(truncatingIfNeeded: mutated(UInt64(value)))
  }

  /// Mutates a size or offset. The result is never negative, so it can always be encoded, but the
  /// decoder may reject it.
  private mutating func mutated(_ value: Int) -> Int {
    Int(truncatingIfNeeded: mutated(UInt64(value)) & UInt64(Int.max))
  }

  private mutating func mutated(_ uid: UID) -> UID {
    UID(high: uid.high, low: mutated(uid.low))
  }

  private mutating func mutated(_ name: SegmentName) -> SegmentName {
    oneIn(2)
      ? SegmentName(sequence: mutated(name.sequence), firstIndex: name.firstIndex)
      : SegmentName(sequence: name.sequence, firstIndex: mutated(name.firstIndex))
  }

  private mutating func mutated(_ change: ManifestChange) -> ManifestChange {
    switch change {
    case .identity(let group, let incarnation):
      oneIn(2)
        ? .identity(group: mutated(group), incarnation: incarnation)
        : .identity(group: group, incarnation: mutated(incarnation))
    case .opened(let boot):
      .opened(Boot(counter: mutated(boot.counter), random: boot.random))
    case .closed(let uid, let ordinal): .closed(uid, ordinal: mutated(ordinal))
    case .added(let record): .added(mutated(record))
    case .ended(let uid, let end, let hasDiscardedTail):
      .ended(uid, mutated(end), hasDiscardedTail: oneIn(8) ? !hasDiscardedTail : hasDiscardedTail)
    case .sealed(let uid, let seal): .sealed(uid, mutated(seal))
    case .logStart(let index, let term):
      oneIn(3)
        ? .logStart(index, previousTerm: mutated(term))
        : .logStart(mutated(index), previousTerm: term)
    case .dropped(let uid): .dropped(mutated(uid))
    case .droppedName(let name): .droppedName(mutated(name))
    case .deleted(let name): .deleted(mutated(name))
    case .replaced(let uid, let record):
      oneIn(4) ? .replaced(mutated(uid), by: record) : .replaced(uid, by: mutated(record))
    case .epochs(let history): .epochs(mutated(history))
    case .snapshotSaved: .epochs(EpochHistory())
    }
  }

  private mutating func mutated(_ history: EpochHistory) -> EpochHistory {
    var history = history
    let epoch = pick(history.epochs)
    history.begin(mutated(epoch?.id ?? 0), at: mutated(epoch?.firstIndex ?? 1))
    return history
  }

  private mutating func mutated(_ seal: SegmentSeal) -> SegmentSeal {
    var seal = seal
    if oneIn(2) { seal.size = mutated(seal.size) } else { seal.digest = mutated(seal.digest) }
    return seal
  }

  private mutating func mutated(_ end: SegmentEnd) -> SegmentEnd {
    var end = end
    switch randomBelow(7) {
    case 0: end.ordinal = mutated(end.ordinal)
    case 1: end.offset = mutated(end.offset)
    case 2: end.index = mutated(end.index)
    case 3: end.term = mutated(end.term)
    case 4: end.checksum = mutated(end.checksum)
    case 5 where !end.termRuns.isEmpty: end.termRuns.remove(at: randomBelow(end.termRuns.count))
    default:
      let run = pick(end.termRuns) ?? TermRun(firstIndex: end.index, term: end.term)
      end.termRuns.insert(
        TermRun(firstIndex: mutated(run.firstIndex), term: mutated(run.term)),
        at: randomBelow(end.termRuns.count + 1))
    }
    return end
  }

  private mutating func mutated(_ record: SegmentRecord) -> SegmentRecord {
    var record = record
    switch randomBelow(12) {
    case 0: record.uid = mutated(record.uid)
    case 1: record.sequence = mutated(record.sequence)
    case 2: record.salt = mutated(record.salt)
    case 3: record.firstIndex = mutated(record.firstIndex)
    case 4: record.previousTerm = mutated(record.previousTerm)
    case 5: record.headerChecksum = mutated(record.headerChecksum)
    case 6: record.purpose = pick(SegmentPurpose.allCases) ?? .roll
    case 7: record.capacity = mutated(record.capacity)
    case 8: record.durableThrough = mutated(record.durableThrough)
    case 9: record.end = record.end.map { mutated($0) }
    case 10: record.seal = record.seal.map { mutated($0) }
    default: record.hasDiscardedTail.toggle()
    }
    return record
  }
}
