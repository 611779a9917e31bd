import LogBuffers
package import LogFormat
package import LogRecovery

/// Adds a log's data to an archive, and prunes it. Backups and continuous archiving share it.
///
/// Invariants:
/// - Each object is labeled with an epoch of the log that it came from. A writer therefore cannot
///   add to the other side of a fork, even if its listing is outdated.
/// - The links of an epoch are stored before its objects.
/// - Nothing is deleted until the base that replaces it has been verified with its retained entries.
package struct ArchiveWriter {
  /// The uploads that make the log's last index a restore point.
  package struct Plan {
    package let entries: [Range<LogIndex>]
    package let addsBase: Bool
    /// False if neither the archive nor the log has a base with all of its entries.
    package let isComplete: Bool
  }

  private typealias Epoch = (id: UInt64, firstIndex: LogIndex)
  private static let chunkBytes = 1 << 20
  /// The links that outlive their entries, so that the backup of a stale member is not a fork.
  private static let oldLinksMax = 1024
  private static let corruptionsMax = 1000

  private let archive: Archive
  private let hasEarlierWriter: Bool
  /// The history that the log belongs to.
  package private(set) var catalog: ArchiveCatalog
  /// The error to report while the archive has another history, or has abandoned this one.
  package private(set) var fork: ArchiveError?
  package private(set) var added = ArchiveChange(), deleted = ArchiveChange()
  /// The last entry that a standalone log has trimmed.
  package var trimmedIndex: LogIndex = 0
  /// The first entry that the log can supply.
  package var firstIndex: LogIndex = 1
  private var epochs: [Epoch] = []
  private var lastIndex: LogIndex = 0
  private var unsentLinks: [ArchiveObject] = []
  /// The entries for the next object.
  private var pending: (batches: [BatchMerger.Source], bytes: Int) = ([], 0)
  /// What this writer has stored or read back.
  private var intact = (entries: RangeSet<LogIndex>(), bases: Set<ArchiveObject>())
  private var corruptions: [ArchiveError] = []

  /// The first corrupt object that this writer has found and not replaced.
  package var corruption: ArchiveError? {
    corruptions.first { catalog.damaged.contains($0.object!) }
  }

  /// Whether the archive continues the log with an epoch that the log does not have. The log is then
  /// stale, or a copy of it has written to the archive.
  package var isSuperseded: Bool {
    catalog.lastIndex > lastIndex && catalog.history.epoch != epochs.last?.id
  }

  /// Lists the archive.
  ///
  /// - Throws: `ArchiveError` with the code `foreign` if the archive belongs to another group.
  package init(_ archive: Archive, group: UID, isCluster: Bool) throws(ArchiveError) {
    let history = ArchiveHistory(group: group, isCluster: isCluster)
    let listings = try archive.listings()
    if listings[history] == nil, let other = listings.keys.map(\.group).min() {
      throw ArchiveError(
        .foreign,
        "\(archive.store.location) is the archive of another cluster or log (\(other), not "
          + "\(group)); use a new location, as is also required after a restore")
    }
    hasEarlierWriter = listings[history] != nil
    (self.archive, catalog) = (archive, ArchiveCatalog(history, in: listings[history] ?? .init()))
  }

  // MARK: Histories

  /// Finds the history of a log that ends at `lastIndex`. This does not modify the store.
  ///
  /// `entry` reads the log. It is needed only if the epochs do not reach back to the archive.
  package mutating func follow(
    _ history: EpochHistory, through lastIndex: LogIndex, entry: (LogIndex) -> Entry?
  ) throws(ArchiveError) {
    (self.lastIndex, pending) = (lastIndex, ([], 0))
    var known: [Epoch] = history.prefix(through: lastIndex).epochs.map { ($0.id, $0.firstIndex) }
    if known.isEmpty {
      // The state before the first epoch is named by its index. A repaired log has entries instead.
      let last = catalog.history.isCluster ? nil : entry(lastIndex)
      var random = SplitMix64(seed: (last?.time.milliseconds ?? 0) << 20 ^ lastIndex)
      known = [(last == nil ? lastIndex : random.next(), lastIndex + 1)]
    }
    // An epoch without entries matters only if it shows that archived entries were truncated.
    if let empty = history.epochs.last, empty.firstIndex == lastIndex + 1,
      isTruncation(after: known.last!.id)
    {
      known.append((empty.id, empty.firstIndex))
    }
    let newest = known.last!.id
    guard newest != epochs.last?.id || !catalog.lineage.contains(lastIndex, of: newest) else {
      return
    }
    epochs = known
    if !catalog.listing.objects.contains(where: { $0.isMark && $0.history.epoch == known[0].id }) {
      link(known[0], to: known[0].firstIndex - 1, through: known[0].firstIndex - 1)
    }
    for (parent, child) in zip(known, known.dropFirst()) {
      link(child, to: parent.id, through: child.firstIndex - 1)
    }
    for tip in catalog.listing.liveTips where !known.contains(where: { $0.id == tip.epoch }) {
      guard let child = try successor(of: tip, entry: entry) else { continue }
      link(child, to: tip.epoch, through: tip.lastIndex)
    }
    selectHistory(of: newest)
  }

  /// Returns whether the archive has entries after the log. Abandoned ones count only if the log
  /// belongs to no other history.
  private func isTruncation(after epoch: UInt64) -> Bool {
    let (listing, live) = (catalog.listing, catalog.listing.liveTips)
    let isKnown = live.contains { listing.lineage(of: $0.epoch).contains(lastIndex, of: epoch) }
    return (isKnown ? live : listing.tips).contains { $0.lastIndex > lastIndex }
  }

  private mutating func link(_ child: Epoch, to parent: UInt64, through index: LogIndex) {
    let history = catalog.history.with(epoch: child.id)
    let link = ArchiveObject(.epoch, of: history, at: index, parent: parent)
    if child.id != parent, catalog.listing.insert(link) == nil { unsentLinks.append(link) }
  }

  /// Returns the epoch with which the log continues a history whose last epoch it does not list.
  private func successor(of tip: ArchiveListing.Tip, entry: (LogIndex) -> Entry?)
    throws(ArchiveError) -> Epoch?
  {
    let (index, own) = (tip.lastIndex, catalog.listing.lineage(of: epochs.last!.id))
    let other = ArchiveCatalog(catalog.history.with(epoch: tip.epoch), in: catalog.listing)
    // Reopening a log replaces an epoch without entries, by one that the archive has not seen.
    // Two copies that have forgotten the same epochs may still differ in those entries.
    let ancestors = other.lineage.filter {
      $0.key != index || index == 0 || other.history.isCluster
    }
    if ancestors.contains(where: { $0.value >= index && own.contains(index, of: $0.key) }) {
      return epochs.last { epoch in
        epoch.firstIndex == index + 1 && unsentLinks.contains { $0.history.epoch == epoch.id }
      }
    }
    if index == 0, tip.epoch == 0 { return epochs[0] }
    // The log has forgotten the epoch. An entry's time makes it unique.
    guard index < epochs[0].firstIndex, let local = entry(index) else { return nil }
    var cursor = Archive.Cursor(index...index, in: other)
    do {
      return try archive.nextBatch(&cursor)?.entries.first == local ? epochs[0] : nil
    } catch  where error.code == .missing || error.code == .corrupt {
      return nil
    }
  }

  private mutating func selectHistory(of newest: UInt64) {
    let tips = catalog.listing.liveTips
    // The archive may be ahead of the log. If the log is ahead, its next object makes it a tip.
    let own =
      tips.first { $0.epoch == newest }
      ?? tips.last { catalog.listing.lineage(of: $0.epoch).contains(lastIndex, of: newest) }
    catalog.select(own?.epoch ?? newest)
    intact = (RangeSet(), [])
    let others = tips.filter { $0.epoch != catalog.history.epoch }.map {
      ArchiveCatalog(catalog.history.with(epoch: $0.epoch), in: catalog.listing).description
    }
    let message =
      "\(archive.store.location) has a fork, because a log was copied, rolled back or truncated. "
      + "This log continues as \(catalog.history), beside \(others.joined(separator: ", ")). Stop "
      + "any copy, and give up the wrong history with `raftlog backup --abandon ID`"
    fork = others.isEmpty ? nil : ArchiveError(.forked, message)
  }

  /// Returns the label for an object that ends at `index`. An epoch also determines all entries
  /// before it, so the oldest one stands in for those that the log has forgotten.
  private func label(at index: LogIndex) -> ArchiveHistory {
    catalog.history.with(epoch: (epochs.last { $0.firstIndex <= index } ?? epochs[0]).id)
  }

  // MARK: Planning

  /// Describes a snapshot from which a log that starts after `boundary` can be restored.
  package func base(_ snapshot: SnapshotContent, boundary: LogPosition) -> ArchiveObject {
    let header = snapshot.header
    // A standalone log can replace its snapshot without appending, for example in a new format.
    let newest = catalog.listing.objects.lazy
      .filter { $0.kind == .snapshot && !$0.history.isCluster && $0.last == header.position }
      .max { $0.parent < $1.parent }
    let revision = newest.map { $0.parent &+ ($0.checksum == snapshot.footer.digest ? 0 : 1) }
    // Its snapshot can hold a change that only the next entry records, and that a copy never made.
    let history = label(at: catalog.history.isCluster ? header.position.index : lastIndex)
    return ArchiveObject(
      history: history, kind: .snapshot, checksum: snapshot.footer.digest,
      previous: boundary, last: header.position, times: header.time...header.time,
      size: snapshot.fileBytes, parent: revision ?? 0)
  }

  /// Describes the base of a log without a snapshot.
  package func start(after boundary: LogPosition = LogPosition(), at time: LogTime = .epoch)
    -> ArchiveObject
  {
    let (last, time) = boundary.index == 0 ? (0, .epoch) : (lastIndex, min(time, .max))
    return ArchiveObject(
      history: label(at: last), kind: .start, previous: boundary,
      last: LogPosition(term: boundary.term, index: last), times: time...time)
  }

  /// Plans the uploads from the log.
  ///
  /// - Parameters:
  ///   - base: The log's own base, if it is readable.
  ///   - fillsGaps: Whether to include the entries that only older restore points need.
  ///   - replaces: Whether `base` is worth its upload although this archived one would do.
  package func plan(
    base: ArchiveObject?, fillsGaps: Bool,
    replaces: (ArchiveObject) -> Bool
  ) -> Plan {
    func isUsable(_ base: ArchiveObject) -> Bool {
      let compacted = (base.indices.lowerBound..<LogIndex.max).clamped(to: 0..<firstIndex)
      // A copy of the log may have been trimmed further.
      if base.kind == .start, base.previous.index >= firstIndex { return false }
      return base.last.index <= lastIndex && catalog.missingEntries(in: compacted).isEmpty
    }
    let archived = catalog.bases.last(where: isUsable)
    let isNew = { (base: ArchiveObject, old: ArchiveObject) in
      if base.kind == .start { return old.kind == .start && old.previous != base.previous }
      // Replicas write different files for the same state.
      return base.last == old.last && old.kind == .snapshot
        ? !base.history.isCluster && (base.checksum != old.checksum || base.rank > old.rank)
        : base.rank > old.rank
    }
    let added = base.flatMap { base in
      isUsable(base) && archived.map { isNew(base, $0) && replaces($0) } ?? true ? base : nil
    }
    let bases = [archived, added, fillsGaps ? catalog.bases.first : nil].compactMap(\.self)
    // An earlier upload of the first base may still arrive, and must not be followed by a gap.
    let startsAtOne = hasEarlierWriter && catalog.bases.isEmpty && firstIndex == 1
    let first = startsAtOne ? 1 : max(firstIndex, bases.map(\.indices.lowerBound).min() ?? 0)
    return Plan(
      entries: catalog.missingEntries(in: first..<max(first, lastIndex + 1)),
      addsBase: added != nil, isComplete: archived != nil || added != nil)
  }

  /// The entries between restore points that the log can still supply, from the start of each gap.
  package var fillableGaps: [Range<LogIndex>] {
    let points = catalog.restorePoints
    guard let first = points.first, let last = points.last else { return [] }
    return catalog.missingEntries(in: first.lowerBound + 1..<last.upperBound + 1)
      .filter { $0.lowerBound >= firstIndex && $0.lowerBound <= lastIndex }
      .map { $0.clamped(to: 0..<lastIndex + 1) }
  }

  // MARK: Uploads

  /// Stores the links that `follow` found to be missing.
  package mutating func putLinks() throws(ArchiveError) {
    while let link = unsentLinks.first {
      try archive.request { try archive.store.put(link.name, size: 0) { nil } }
      unsentLinks.removeFirst()
    }
  }

  /// Adds committed entries of one batch to the next object, and stores it once it is full.
  package mutating func append(_ entries: [Entry], storedBytes: Int) throws(ArchiveError) {
    guard let first = entries.first else { return }
    if pending.batches.last?.entries.last?.index != first.index - 1 { try flush() }
    pending.batches.append((entries, storedBytes))
    pending.bytes += entries.reduce(0) { $0 + $1.payload.count + MemoryLayout<Entry>.stride }
    if pending.bytes >= Archive.objectBytes { try flush() }
  }

  /// Stores the entries that have been appended.
  package mutating func flush() throws(ArchiveError) {
    let sources = exchange(&pending, with: ([], 0)).batches
    guard let last = sources.last?.entries.last else { return }
    var merger = BatchMerger(group: catalog.history.group)
    let batches = (sources.flatMap { merger.add($0) } + merger.finish()).map(\.bytes)
    let times = sources.lazy.flatMap(\.entries).map(\.time)
    let object = ArchiveObject(
      history: label(at: last.index), kind: .entries,
      checksum: batches.reduce(0) { CRC32C.extend($0, with: $1.span) },
      previous: LogPosition(index: sources[0].entries[0].index - 1),
      last: LogPosition(term: last.term, index: last.index), times: times.min()!...times.max()!,
      size: batches.reduce(0) { $0 + $1.count }, parent: trimmedIndex)
    var chunks = batches.makeIterator()
    try put(object) { chunks.next() }
  }

  /// Stores a base. Its snapshot is verified as it is read, and `progress` gets each chunk's size.
  ///
  /// - Throws: `ArchiveError`, or `FormatError` or `StorageError` if the file cannot be read.
  package mutating func put(
    _ base: ArchiveObject, from snapshot: SnapshotContent?, progress: (Int) -> Void = { _ in }
  ) throws {
    var (offset, digest) = (0, UInt32(0))
    func nextChunk() throws -> Bytes? {
      guard let snapshot, offset < base.size else { return nil }
      let count = min(Self.chunkBytes, snapshot.footer.offset - offset)
      guard count > 0 else {
        guard digest == base.checksum else {
          throw FormatError(.badChecksum, "\(snapshot.header.name) does not match its digest")
        }
        offset = base.size
        return snapshot.footer.encoded
      }
      let chunk = try snapshot.read(count, offset)
      digest = CRC32C.extend(digest, with: chunk.span)
      offset += count
      progress(count)
      return chunk
    }
    var read = Result<Bytes?, any Error>.success(nil)
    do {
      try put(base) {
        read = Result(catching: nextChunk)
        return try read.get()
      }
    } catch {
      // Do not blame the store for the file.
      _ = try read.get()
      throw error
    }
  }

  private mutating func put(_ object: ArchiveObject, chunks: () throws -> Bytes?)
    throws(ArchiveError)
  {
    try putLinks()
    try archive.request { try archive.store.put(object.name, size: object.size, chunks: chunks) }
    catalog.insert(object)
    added.add(object)
    recordIntact(object)
  }

  /// Throws unless the store still has the newest object and base. Otherwise, uploads into a directory
  /// that was emptied or unmounted would extend restore points that no longer exist.
  package func checkNewestObjects() throws(ArchiveError) {
    let names = [catalog.objects.last, catalog.bases.last].compactMap { $0?.name }
    let missing = try archive.request {
      try names.first { try archive.store.get($0, range: 0..<0) == nil }
    }
    guard let name = missing else { return }
    throw ArchiveError(
      .missing,
      "\(name) has disappeared from the archive; check that the store is still mounted. The node "
        + "uploads the data that it still has again")
  }

  // MARK: Verifying and pruning

  private mutating func recordIntact(_ object: ArchiveObject) {
    if object.isBase {
      intact.bases.insert(object)
    } else {
      intact.entries.insert(contentsOf: catalog.indices(of: object))
    }
  }

  /// Reads what a restore from `base` through `index` needs, and returns whether it is intact.
  /// Damaged objects then count as missing, so that the next plan replaces them.
  package mutating func verify(_ base: ArchiveObject, through index: LogIndex) throws(ArchiveError)
    -> Bool
  {
    var damaged: [ArchiveObject] = []
    for object in catalog.objects {
      let needed = catalog.indices(of: object).clamped(to: base.indices.lowerBound..<index + 1)
      let isNeeded =
        object.isBase
        ? object == base && !intact.bases.contains(base)
        : !needed.isEmpty && !RangeSet(needed).subtracting(intact.entries).isEmpty
      guard isNeeded else { continue }
      do {
        try archive.verify(object)
        recordIntact(object)
      } catch  where error.object != nil {
        damaged.append(object)
        if error.code == .corrupt, corruptions.count < Self.corruptionsMax {
          corruptions.append(error)
        }
      }
    }
    if !damaged.isEmpty { catalog.markDamaged(damaged) }
    return damaged.isEmpty
  }

  /// Deletes objects that no restore point at or after `time` needs, and no other history.
  ///
  /// The entries from `first` are kept. So are duplicates, because two pruners could each delete the
  /// other's copy.
  ///
  /// An object after `horizon` was dated by another clock than today's, and either may be wrong. It is
  /// kept with everything before it, and does not stop later objects from expiring.
  ///
  /// - Returns: Whether it stopped at `countMax` objects.
  @discardableResult
  package mutating func prune(
    before time: LogTime, horizon: LogTime, keeping first: LogIndex = .max, countMax: Int = .max
  ) throws(ArchiveError)
    -> Bool
  {
    for partial in exchange(&catalog.listing.partials, with: []) where partial.time <= time {
      try archive.request { try archive.store.delete(partial.name) }
    }
    // Objects can have been damaged since they were stored.
    intact = (RangeSet(), [])
    let kept = catalog.objects.last {
      $0.kind != .start && $0.times.upperBound > horizon && $0.last.index <= lastIndex
    }?.last.index
    while let base = catalog.oldestNeededBase(
      at: time, after: kept, through: lastIndex, keeping: first)
    {
      let expired = expiredPositions(before: base, at: time).filter { position in
        guard let kept else { return true }
        let object = catalog.listing.objects[position]
        // The next upload would fill a gap that the log can supply.
        return object.kind == .entries
          ? object.previous.index >= kept && object.last.index < firstIndex
          : object.last.index > kept
      }
      guard let first = expired.first else { break }
      // Entries without a base are of no use for a restore. A fork can keep an older base, though.
      let replacesBase = catalog.listing.objects[first].isBase || base != catalog.bases.first
      if replacesBase, try !verify(base, through: base.last.index) {
        continue
      }
      var attempted: [Int] = []
      defer {
        catalog.listing.objects.removeSubranges(RangeSet(attempted.sorted().map { $0..<$0 + 1 }))
        catalog.select(catalog.history.epoch)
      }
      for position in expired {
        let object = catalog.listing.objects[position]
        if attempted.count >= countMax, object.kind == .entries { return true }
        // A request that fails may still have deleted the object.
        attempted.append(position)
        try archive.request { try archive.store.delete(object.name) }
        deleted.add(object)
      }
      break
    }
    return false
  }

  /// Returns the positions in the listing of the objects that `base` replaces, bases first.
  private func expiredPositions(before base: ArchiveObject, at time: LogTime) -> [Int] {
    let (listing, objects) = (catalog.listing, catalog.listing.objects)
    var protected = ArchiveListing.Lineage()
    for tip in listing.tips where tip.epoch != catalog.history.epoch {
      let lineage = listing.lineage(of: tip.epoch)
      let isRecent = objects.contains { $0.times.upperBound > time && lineage.uses($0) }
      if isRecent || !tip.isAbandoned { protected.merge(lineage, uniquingKeysWith: max) }
    }
    let unneeded = catalog.bases.filter { $0.rank >= base.rank }.map(\.previous.index).min()!
    func positions(where isExpired: (ArchiveObject) -> Bool) -> [Int] {
      objects.indices.filter {
        isExpired(objects[$0])
          && (objects[$0].kind == .start || objects[$0].times.upperBound <= time)
          && !protected.uses(objects[$0])
      }
    }
    // A link must outlive the objects that it connects.
    let oldest = objects.lazy.filter { !$0.isMark }.map(\.previous.index).min()!
    // The marks at one index can depend on each other, so they go together.
    let marks = positions { $0.isMark && $0.last.index < oldest }
    let firstKept = marks.suffix(Self.oldLinksMax).first.map { objects[$0].last.index } ?? 0
    // The snapshot of a copy outranks a later start, but may not reach its restore points.
    return positions { $0.isBase && $0.rank < base.rank && $0.last.index <= base.last.index }
      + positions { $0.kind == .entries && $0.last.index <= unneeded }
      + marks.prefix { objects[$0].last.index < firstKept }
  }
}

/// The objects that an operation has added to an archive, or deleted from it.
public struct ArchiveChange: Hashable, Sendable {
  /// The number of objects.
  public package(set) var count = 0
  /// Their total size in bytes.
  public package(set) var bytes = 0

  package init() {}

  package mutating func add(_ object: ArchiveObject) {
    (count, bytes) = (count + 1, bytes + object.size)
  }
}
