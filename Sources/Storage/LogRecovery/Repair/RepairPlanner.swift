import LogFormat
import LogIO

/// Builds the `RepairPlan` for a log that refuses to open.
///
/// The planner determines the log's identity, arranges its segments in order and selects the
/// entries to keep. Entries that belonged to the log but cannot be kept are reported in `losses`.
/// Planning does not write to the directory.
struct RepairPlanner {
  var reasons: [String] = []
  var notes: [String] = []
  var losses: [Loss] = []
  var stale: [Loss] = []
  /// The losses that result from keeping the entries before the damage, and from keeping those
  /// after it. Empty if both choices lose the same entries.
  var choices: [RepairPlan.Choice] = []

  let diagnosis: Diagnosis
  let evidence: DirectoryEvidence
  let directory: any StorageDirectory
  let options: RecoveryOptions
  /// The entries that the caller agrees to lose.
  let acceptedLosses: [Loss]
  /// Whether the manifest is missing or corrupt and must be rebuilt from the segments.
  let rebuildsManifest: Bool
  var state = ManifestState(group: UID(high: 0, low: 0), incarnation: UID(high: 0, low: 0))
  var lastEditNumber: UInt64 = 0
  var lastSequence: UInt64 = 0
  /// The steps that create and sync segments before the manifest is replaced.
  var segmentSteps: [DiskStep] = []
  /// The files to copy to `quarantine/` before anything changes.
  var filesToBackUp: [String] = []
  var newSegmentUIDs: [UID] = []
  /// The files to move to `quarantine/` after the new manifest has stopped listing them.
  var filesToQuarantine: [String] = []

  init(
    _ diagnosis: Diagnosis, _ directory: any StorageDirectory, _ options: RecoveryOptions,
    accepting acceptedLosses: [Loss]
  ) {
    self.acceptedLosses = acceptedLosses
    self.diagnosis = diagnosis
    self.options = options
    self.directory = directory
    evidence = diagnosis.evidence
    rebuildsManifest = diagnosis.blockingFindings.contains {
      $0.verdict == .manifestLost || $0.verdict == .corruptManifest
    }
    // Number new segments above all segments that are present or that either manifest mentions.
    // This avoids reusing the name of a missing file, which an operator may later restore.
    let states = evidence.manifests.compactMap(\.scan?.state)
    let listed = states.flatMap { $0.segments.map(\.sequence) + $0.dropped.map(\.sequence) }
    let present = evidence.files.compactMap { SegmentName($0.name)?.sequence }
    lastSequence = (listed + present).max() ?? 0
    lastEditNumber = max(evidence.manifest?.lastEditNumber ?? 0, evidence.highestReferencedEdit)
  }

  mutating func plan(
    _ keep: RepairPlan.Keep, using generator: inout some RandomNumberGenerator
  ) throws(LogError) {
    try resolveIdentity(using: &generator)
    let chain = try makeChain()
    reasons += chain.reasons
    guard let first = chain.links.first,
      !manifests.isEmpty || chain.links.contains(where: { $0.scan != nil })
    else {
      throw LogError(
        .lost, "\(evidence.path) contains no readable segment to rebuild the log from")
    }
    // If the manifests disagree, use the lower first index, which keeps more entries.
    let recordedStart = manifests.map(\.firstIndex).min()
    let start = rebuildsManifest ? recordedStart ?? first.firstIndex : state.firstIndex
    let snapshot = try LogError.wrapping { try newestSnapshot() }
    let firstNeeded = snapshot.map { max($0.boundary.index + 1, recordedStart ?? 0) } ?? .max
    let isMember = evidence.belongsToNode
    if let index = snapshot?.position.index, !isMember, recordedStart == nil, index + 1 < start {
      throw LogError(
        .lost,
        "\(evidence.path) was not modified: it lacks \(RangeFormat.entries(index + 1, start - 1)) "
          + "after its snapshot; restore a backup, or copy the rest with `walinspect salvage`")
    }
    func select(_ side: RepairPlan.Keep) -> SegmentChain.Selection {
      let kept = chain.select(side, from: start, isCompacted: recordedStart != nil)
      // A standalone log cannot keep entries that a gap separates from its snapshot.
      guard let index = snapshot?.position.index, !isMember, start <= firstNeeded,
        firstNeeded < kept.first || start <= kept.last && kept.last < index
      else { return kept }
      let rest = Loss(first: start, last: max(kept.first - 1, kept.last))
      return .init(first: start, last: start - 1, losses: Loss.merged(kept.losses + [rest]))
    }
    let kept = select(keep)
    // Include the ambiguous tail that the next recovery will discard. If the manifest is being
    // rebuilt, the chain's losses already include that tail.
    let tail = chain.links.last.map { diagnosis.ambiguousLosses(in: $0.fileName) } ?? []
    var tailLosses = rebuildsManifest ? [] : tail
    // Without a manifest, only the watermark may show that the last segments are missing.
    if rebuildsManifest, let record = evidence.watermark.record,
      let last = chain.links.last?.extent.last,
      record.last.index > last,
      !(chain.links + chain.excluded).contains(where: { $0.header.uid == record.segment })
    {
      tailLosses = [Loss(first: last + 1)]
    }
    let doubts = try LogError.wrapping { try diagnosis.doubts(in: directory) }
    func consent(for kept: SegmentChain.Selection) -> (
      stale: [Loss], losses: [Loss], notes: [String]
    ) {
      RepairPlan.consent(
        for: doubts, keeping: kept.first, through: kept.last, losing: kept.losses + tailLosses)
    }
    (stale, losses, notes) = consent(for: kept)
    let choices = RepairPlan.Keep.allCases.map {
      RepairPlan.Choice(keep: $0, losses: consent(for: select($0)).losses)
    }
    if Set(choices.map(\.losses)).count > 1 { self.choices = choices }
    explain(chain, kept)
    try build(chain, kept, using: &generator)
    try RecoveryPlan.requireRoundTrip(state, number: lastEditNumber + 1, path: evidence.path)
    try requireCounterMargin(chain, through: kept.last)
    try requireConsistentTerms(through: kept.last)
  }

  private func newestSnapshot() throws -> SnapshotHeader? {
    let names = evidence.files.filter { $0.kind == .regular }.compactMap { SnapshotName($0.name) }
    // A snapshot that cannot be opened may be intact.
    for name in names where !evidence.isLive { _ = try directory.open(name.description, .read) }
    return names.sorted(by: >)
      .compactMap { try? SnapshotContent($0.description, in: directory) }
      .first { (try? $0.verify()) != nil }?.header
  }

  /// Throws if a counter would be too close to its limit once the repaired log is opened. Opening
  /// increments the boot counter and may use another segment sequence number.
  private func requireCounterMargin(
    _ chain: SegmentChain, through index: LogIndex
  ) throws(LogError) {
    var opened = state
    let boot = (state.boots.last?.counter ?? 0).addingReportingOverflow(1)
    opened.boots.append(Boot(counter: boot.overflow ? .max : boot.partialValue, random: 0))
    let endTerms = state.segments.map { $0.end?.term ?? $0.previousTerm }
    let lastTerm = (endTerms + [chain.links.last?.scan?.end.term ?? 0]).max() ?? 0
    let votes = evidence.votes.compactMap(\.file?.state.term)
    // If the vote is lost, recovery continues one term above the highest known term.
    let isVoteKnown =
      evidence.manifest != nil && !diagnosis.findings.contains { $0.verdict == .voteLost }
    let term = max(votes.max() ?? 0, lastTerm) + (isVoteKnown ? 0 : 1)
    // The repair writes one edit. The next recovery writes a second, and a third if it seals
    // segments.
    try RecoveryPlan.requireCounterMargin(
      opened, sequence: lastSequence + 1, edit: lastEditNumber + 3, term: term, path: evidence.path)
    try RecoveryPlan.requireCounterMargin(lastIndex: index, term: lastTerm, path: evidence.path)
  }

  /// Throws if an empty last segment records a previous term above the last entry's term. Recovery
  /// would refuse to open such a log.
  private func requireConsistentTerms(through index: LogIndex) throws(LogError) {
    guard let last = state.segments.last, index < last.firstIndex else { return }
    let term = state.segments.compactMap(\.end?.termRuns.last?.term).last ?? state.previousTerm
    guard last.previousTerm <= term else {
      throw LogError(
        .corrupt,
        "\(evidence.path) was not modified: \(last.fileName) records previous term "
          + "\(last.previousTerm), but entry \(index) has term \(term); use `--keep` to keep the "
          + "other side of the damage, or move that file out of the directory")
    }
  }

  /// Returns the steps that back up files, create segments, replace the manifests and quarantine
  /// removed segments, in that order.
  func allSteps() throws(LogError) -> [DiskStep] {
    let quarantine = DirectoryEvidence.FileNames.quarantine
    let backupNames = Set(ManifestHeader.names + filesToBackUp)
    let names = evidence.files.filter { $0.isRegular && backupNames.contains($0.name) }.map(\.name)
    var steps = try RepairPlan.backupSteps(names, beforeEdit: lastEditNumber + 1, in: directory)
    steps += try evidence.quarantineNonRegularCopies(in: directory)
    steps += segmentSteps
    steps += evidence.watermark.repairSteps(incarnation: state.incarnation)
    let (image, _) = RecoveryPlan.manifestImage(state, number: lastEditNumber + 1, options)
    steps += RecoveryPlan.replaceManifests(image)
    for name in filesToQuarantine {
      steps.append(.rename(name, to: try directory.quarantineName(name)))
    }
    if !filesToQuarantine.isEmpty { steps += [.syncDirectory(quarantine), .syncDirectory(nil)] }
    return steps
  }

  func fileExists(_ name: String) -> Bool { evidence.files.contains { $0.name == name } }

  /// The distinct states of the usable manifests, with the authoritative state first.
  var manifests: [ManifestState] {
    let best = evidence.manifest?.state
    let others = evidence.manifests.compactMap(\.scan?.state).filter { $0 != best }
    return (best.map { [$0] } ?? []) + others
  }

  /// Initializes `state` with the log's group ID and incarnation, using the manifest if there is
  /// one.
  private mutating func resolveIdentity(
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) {
    let groups = Set(
      evidence.unlistedFiles.compactMap(\.scan?.header.group)
        + evidence.manifests.compactMap(\.scan?.state.group))
    if groups.count > 1 {
      throw LogError(
        .foreign,
        "\(evidence.path) contains segments or manifests from \(groups.count) clusters; move the "
          + "files of the other clusters out of the directory")
    }
    if let known = evidence.manifest?.state {
      state = known
    } else if let group = groups.first {
      let votes = evidence.votes.compactMap(\.file).filter { $0.group == group }
      let vote = votes.max { $0.generation < $1.generation }
      state = ManifestState(
        group: group, incarnation: vote?.incarnation ?? UID(using: &generator))
    }
    if evidence.hasSnapshot { state.hasSavedSnapshot = true }
  }

  // MARK: Ordering segments

  /// The kind of shutdown, which is assumed to be unclean without a trusted manifest.
  private var shutdown: BreakFacts.Shutdown {
    !rebuildsManifest && state.isClosed ? .clean : .unclean
  }

  /// Arranges the listed and unlisted segments in log order.
  private func makeChain() throws(LogError) -> SegmentChain {
    var chain = SegmentChain(shutdown: shutdown)
    let listed = try listedLinks()
    let (unlisted, orphans) = try unlistedLinks(after: listed)
    for link in orphans { chain.addOrphan(link) }
    if rebuildsManifest {
      let all = (listed + unlisted).sorted {
        ($0.sequence, $0.firstIndex) < ($1.sequence, $1.firstIndex)
      }
      for link in all { chain.add(link) }
    } else {
      for link in listed + unlisted { chain.add(link) }
    }
    return chain
  }

  /// Reads the segments that the manifest lists.
  private func listedLinks() throws(LogError) -> [ChainLink] {
    var links: [ChainLink] = []
    for segment in evidence.segments {
      let isExpectedSegment = segment.header == .valid || segment.header == .corrupt
      var link = ChainLink(
        header: segment.record.header(group: state.group), fileName: segment.record.fileName)
      link.record = segment.record
      link.hasTrustedRecord = !rebuildsManifest
      links.append(segment.fileBytes != nil && isExpectedSegment ? try read(link) : link)
    }
    return links
  }

  /// Reads the unlisted segments and returns those that may belong to the log as `links`, in
  /// creation order.
  ///
  /// If the manifest is being rebuilt, the other segments with valid headers are returned as
  /// `orphans`. Otherwise, `orphans` is empty and the next recovery handles those segments.
  private func unlistedLinks(
    after listed: [ChainLink]
  ) throws(LogError) -> (links: [ChainLink], orphans: [ChainLink]) {
    // An unlisted segment can belong to the log only if it is newer than every listed segment.
    let lastListedSequence = listed.map(\.sequence).max() ?? 0
    let continuationIndex = evidence.unlistedFiles.filter { $0.content == .continuesLog }
      .compactMap(\.scan?.header.firstIndex).min()
    var links: [ChainLink] = []
    var orphans: [ChainLink] = []
    for file in evidence.unlistedFiles {
      guard let header = file.scan?.header else {
        // The header is invalid, so add a placeholder with the first index from the file name. Even
        // an all-zero file may have contained entries, because a writer writes the header before
        // giving a segment its name.
        if rebuildsManifest, file.content == .invalidHeader || file.content == .leftover,
          let name = SegmentName(file.file.name), name.sequence > lastListedSequence,
          !manifests.contains(where: { $0.dropped.contains(name) })
        {
          try requireReadableHeader(file.file.name)
          links.append(.placeholder(name, group: state.group))
        }
        continue
      }
      let link = try read(ChainLink(header: header, fileName: file.file.name))
      let isNewer = link.sequence > lastListedSequence && link.hasExpectedName
      if rebuildsManifest {
        // A replacement is numbered when it is started, and the log may roll before it is listed.
        let mayBelong = isNewer || link.isReplacement && link.hasExpectedName
        if mayBelong { links.append(link) } else { orphans.append(link) }
      } else if isNewer, let continuationIndex, header.firstIndex >= continuationIndex {
        links.append(link)
      }
    }
    return (
      links.sorted { ($0.sequence, $0.firstIndex) < ($1.sequence, $1.firstIndex) }, orphans
    )
  }

  /// Throws if reading the file's header fails with an I/O error, because the segment may still be
  /// intact.
  private func requireReadableHeader(_ name: String) throws(LogError) {
    let header = try LogError.wrapping {
      try directory.open(name, .read).readTolerantly(Layout.segmentHeader, at: 0)
    }
    if let sector = header.unreadable.first {
      throw RepairPlan.readError(sector, of: name, path: evidence.path, "the segment's entries")
    }
  }

  /// Reads a segment's footer and all its frames.
  private func read(_ unread: ChainLink) throws(LogError) -> ChainLink {
    var link = unread
    if link.record?.end == nil {
      link.syncedOrdinal = evidence.watermark.durableOrdinal(of: link.header.uid)
    }
    do throws(StorageError) {
      let file = try directory.open(link.fileName, .read)
      let size = try file.size()
      if let footer = try? SegmentFooter.read(file, size: size, header: link.header),
        footer.matchesFile(size, link.header)
      {
        link.footer = footer
      }
      let record = link.hasTrustedRecord ? link.record : nil
      var limit = link.footer?.offset
      if let end = record?.end {
        limit = record?.seal == nil ? end.offset : max(end.offset, limit ?? 0)
      }
      let capacity = record?.end == nil ? record?.capacity : nil
      let scan = try SegmentScan.scan(
        file, header: link.header, limit: limit, capacity: capacity)
      link.scan = scan
      if link.footer == nil, !link.hasTrustedRecord {
        link.isFileTruncated = try scan.isFileTruncated(file)
      }
      if link.hasTrustedRecord, record?.end == nil, let discardPoint = link.discardPoint(shutdown) {
        link.scan = try scan.discardingTail(from: discardPoint, of: file)
        link.hasDiscardedTail = true
      }
      link.batches = link.scan?.readableBatches ?? []
      if !link.isSealed,
        let surviving = try SurvivingLog(diagnosis, in: directory).batches(of: link.fileName)
      {
        link.batches = link.batches.compactMap(surviving.current)
      }
    } catch {
      throw LogError(error)
    }
    try link.requireNoReadErrors(path: evidence.path, unless: acceptedLosses)
    if let error = link.scan?.unsupported {
      throw LogError(
        .unsupported,
        "\(evidence.path)/\(link.fileName) at byte \(error.offset): \(error.message); use the "
          + "raftlog version that wrote this file")
    }
    return link
  }

  private mutating func explain(_ chain: SegmentChain, _ kept: SegmentChain.Selection) {
    if rebuildsManifest {
      let extent =
        kept.first > kept.last
        ? "will contain no entries" : "will contain \(RangeFormat.entries(kept.first, kept.last))"
      let readable = chain.links.count { $0.scan != nil }
      let segments = RangeFormat.count(readable, "segment", "segments")
      reasons.append(
        "the manifest is rebuilt from \(segments); the log \(extent)")
      if manifests.isEmpty {
        notes.append(
          "without a manifest, the log's original range is unknown: any entries before index "
            + "\(kept.first) were either trimmed or lost, and segments after index "
            + "\(kept.last) may be missing"
        )
      }
    } else {
      for link in chain.links where link.record == nil {
        reasons.append(
          "\(link.fileName) continues the log with "
            + "\(RangeFormat.entries(link.firstIndex, link.extent.readable)) and will be added to "
            + "the manifest")
      }
    }
    for loss in kept.losses {
      var reason =
        "\(loss) will be lost (damaged, missing, or separated from the kept entries by a gap)"
      if loss.isOpenEnded { reason += "; the number of lost entries is unknown" }
      reasons.append(reason)
    }
  }
}

extension SegmentFooter {
  /// Returns whether the footer is consistent with `header` and ends exactly at byte `size`.
  fileprivate func matchesFile(_ size: Int, _ header: SegmentHeader) -> Bool {
    offset >= Layout.segmentHeader && lastIndex >= header.previousIndex
      && offset + Self.size(termRuns: termRuns.count, batches: batches.count) == size
  }
}
