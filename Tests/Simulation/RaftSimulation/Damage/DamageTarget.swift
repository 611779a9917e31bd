import LogFormat
import LogRecovery
import SimulatedIO
import SimulatedStorage

/// An undamaged data directory, for which a simulator chooses damage and predicts the consequences.
struct DamageTarget {
  private let state: DiskState
  /// The last index that the node has applied, or `nil` if the node is stopped.
  private let applied: LogIndex?
  /// The manifest state that is synced in both copies.
  private let manifest: ManifestState
  /// The manifest state including edits that are still being written.
  private let latestManifest: ManifestState

  /// Returns `nil` unless both vote files and both manifests are readable.
  init?(_ state: DiskState, applied: LogIndex?) {
    let synced = state.synced
    let manifests = synced.evidence()?.manifests.compactMap(\.scan) ?? []
    guard synced.votes.count == 2, manifests.count == 2,
      let oldest = manifests.min(by: { $0.lastEditNumber < $1.lastEditNumber }),
      let latest = state.evidence()?.manifest
    else { return nil }
    (self.state, self.applied) = (state, applied)
    (manifest, latestManifest) = (oldest.state, latest.state)
  }

  private func segment(_ file: String) -> SegmentRecord? {
    (manifest.segments + latestManifest.segments).first { $0.fileName == file }
  }

  // MARK: Choosing damage

  /// Chooses up to three kinds of file, and returns damage for one file or all files of each kind.
  /// Damage outside the fault model is omitted, so the result may be empty.
  ///
  /// Files are of the same kind if their names differ only in digits, so a new kind of file is
  /// covered automatically. Damage that restores old contents takes them from `earlier`, a previous
  /// state of the disk.
  func randomDamage(earlier: DiskState?, using random: inout SplitMix64) -> [DiskDamage] {
    let files = state.syncedFiles
    var groups = Dictionary(grouping: files) { $0.filter { !$0.isNumber } }.values
      .sorted { $0[0] < $1[0] }
    // Segments have the most recovery paths, especially the active one, so choose them more often.
    let segments = manifest.segments.map(\.fileName)
    groups += [segments, segments] + repeatElement(Array(segments.suffix(1)), count: 3)
    var changes: [DiskDamage] = []
    for _ in 0..<(random.next() % 4 == 0 ? 3 : 1) {
      guard let group = random.pick(from: groups), let any = random.pick(from: group),
        let names = random.pick(from: [group, group.suffix(1), [any]]),
        let kind = random.pick(from: DiskDamage.Kind.allCases)
      else { continue }
      let shared = random.next() % 2 == 0 ? random.split() : nil
      for name in names where !changes.contains(where: { $0.file == name }) {
        // With a shared generator, identical copies are damaged at the same position.
        var position = shared ?? random.split()
        if let change = DiskDamage(kind, to: name, in: state, earlier: earlier, using: &position),
          isInFaultModel(change)
        {
          changes.append(change)
        }
      }
    }
    return changes
  }

  /// Returns damage that flips a bit in the payload of each entry that is in the last one's segment.
  func damage(toEntries indices: [LogIndex], using random: inout SplitMix64) -> [DiskDamage] {
    guard let record = manifest.segments.last(where: { $0.firstIndex <= indices.last ?? 0 }),
      let contents = state.syncedContents(of: record.fileName)
    else { return [] }
    let entries = StoredFrame.all(in: contents, salt: record.salt).flatMap(\.entries)
    let offsets = indices.compactMap { index in
      entries.last { $0.position.index == index }.flatMap { random.pick(from: Array($0.payload)) }
    }
    guard !offsets.isEmpty else { return [] }
    return [DiskDamage(flippingBytesAt: offsets, of: record.fileName, contents: contents)]
  }

  /// Returns whether the simulator may inject `change`. Any change is allowed on a stopped node.
  ///
  /// A running node halts by design after an I/O error, so damage that amounts to such an error is
  /// excluded: resizing or deleting a file that the node writes, or damaging a snapshot that it is
  /// restoring. Damage to a file that the node is about to rename is also excluded, because its
  /// consequences cannot be assessed.
  private func isInFaultModel(_ change: DiskDamage) -> Bool {
    guard let applied else { return true }
    if let snapshot = SnapshotName(change.file) { return snapshot.index <= applied }
    if let record = segment(change.file) { return record.seal != nil || change.preservesSize }
    return change.preservesSize && DirectoryEvidence.FileNames.isAuxiliaryFile(change.file)
  }

  // MARK: Assessing damage

  /// Returns the consequences of `changes`, or `nil` if they are among the faults that
  /// `Docs/Internals/Durability.md` lists as undetectable.
  func assess(_ changes: [DiskDamage]) -> DamageAssessment? {
    var result = DamageAssessment(changes: changes)
    var after = state.synced
    let files = Set(changes.map(\.file))
    if !files.isDisjoint(with: VoteFile.names) {
      result.voteGeneration = after.votes.map(\.generation).min()
    }
    for change in changes { change.apply(to: &after) }
    // A node cannot detect that its only valid vote files were rolled back.
    if result.hasLostHardState(in: after), !after.votes.isEmpty { return nil }
    let losesManifest = files.isSuperset(of: ManifestHeader.names)
    if losesManifest || after.votes.isEmpty || losesSnapshot(files) { result.loss = .log }
    for change in changes {
      guard let record = segment(change.file) else { continue }
      let frames = StoredFrame.all(in: change.original, salt: record.salt)
      for frame in frames {
        let entries = frame.entries(destroyedBy: change)
        result.destroyedEntries.formUnion(entries)
        if frame.hasConfiguration || frame.identity.contains(where: change.affects) {
          result.possibleConfigurations.formUnion(entries)
        }
      }
      guard record.uid == manifest.segments.last?.uid else {
        if record.end == nil { result.loss = max(result.loss, .tail) }
        continue
      }
      let watermark = after.watermarkOrdinal(of: record) ?? 0
      // Without the manifests, only the watermark proves that the segment existed.
      if losesManifest, watermark == 0 { return nil }
      let recorded = max(watermark, losesManifest ? 0 : record.durableThrough)
      guard assessTail(change, frames, record, syncedThrough: recorded, &result) else { return nil }
    }
    return result
  }

  /// Returns whether the node may be left without a snapshot that reaches the start of its log.
  private func losesSnapshot(_ damagedFiles: Set<String>) -> Bool {
    let snapshots = state.syncedFiles.compactMap(SnapshotName.init)
    guard let newest = snapshots.max(), damagedFiles.contains(newest.description) else {
      return false
    }
    // A running node may remove its fallback snapshot before it notices the damage.
    return applied != nil
      || !snapshots.contains {
        !damagedFiles.contains($0.description) && $0.index + 1 >= latestManifest.firstIndex
      }
  }

  /// Adds the consequences of damage to the active segment to `result`.
  ///
  /// Returns `false` if the damage is undetectable, which means that it makes synced frames look
  /// unwritten or torn, and no surviving record proves that they were synced.
  private func assessTail(
    _ change: DiskDamage, _ frames: [StoredFrame], _ record: SegmentRecord,
    syncedThrough recorded: UInt32, _ result: inout DamageAssessment
  ) -> Bool {
    let surviving = frames.filter { !change.affects($0.identity[0]) }.map(\.header)
    let proven = surviving.map(\.durableOrdinal).reduce(recorded, max)
    let provenEnd = frames.last { $0.header.ordinal <= proven }?.extent.upperBound ?? 0
    let sectors = change.sectors
    result.hasAmbiguousTail =
      !change.preservesSize || sectors.contains { $0.lowerBound >= provenEnd }
    if result.hasAmbiguousTail || change.affects(0..<Layout.segmentHeader)
      || frames.contains(where: { $0.identity.contains(where: change.affects) })
    {
      result.loss = max(result.loss, .tail)
    }
    // The node can detect the loss if the file is missing or too short, or if the last surviving
    // frame precedes a frame that is provably synced.
    guard let damaged = change.damaged, damaged.count >= record.capacity,
      surviving.last?.ordinal ?? 0 >= proven
    else { return true }
    let zeroed = sectors.filter { damaged[$0.clamped(to: damaged.indices)].allSatisfy { $0 == 0 } }
    return !frames.contains {
      $0.header.ordinal > proven && $0.header.kind != .marker
        && zeroed.contains(where: $0.extent.overlaps)
    }
  }
}
