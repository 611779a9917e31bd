import LogBuffers
import LogFormat
import LogIO

/// Builds the `RecoveryPlan` for an existing log.
///
/// The steps are ordered so that the old manifest stays valid until it is replaced, and the new
/// manifest refers only to durable data.
struct RecoveryPlanner {
  var steps: [DiskStep] = []
  var opened: OpenedLog?

  let diagnosis: Diagnosis
  let evidence: DirectoryEvidence
  let directory: any StorageDirectory
  let options: RecoveryOptions
  let lastEditNumber: UInt64
  /// The log to produce if a cluster member is starting, which may require changes beyond the tail.
  let member: MemberLog?
  /// Whether the recovery of a standalone log must return the space that it takes, because the next
  /// recovery or snapshot may need it. A node has its `SpaceBudget` for that.
  let isSpaceScarce: Bool
  var state: ManifestState
  var lastSequence: UInt64

  init(
    _ diagnosis: Diagnosis, _ state: ManifestState, lastEdit: UInt64,
    _ directory: any StorageDirectory,
    _ options: RecoveryOptions, member: MemberLog? = nil
  ) {
    self.diagnosis = diagnosis
    self.directory = directory
    self.options = options
    evidence = diagnosis.evidence
    self.state = state
    self.member = member
    lastEditNumber = lastEdit
    isSpaceScarce =
      !options.isMember && !evidence.isClusterMember
      && directory.freeBytes / 4 < evidence.files.reduce(0) { $0 &+ $1.size }
    // Find the highest sequence number in use, ignoring `quarantine/`. A new segment may therefore
    // get the same number as a quarantined file. This is harmless: segments are identified by UID,
    // and `quarantineName` adds a suffix if a name is already taken.
    let unlisted = evidence.unlistedFiles.compactMap { SegmentName($0.file.name)?.sequence }
    let dropped = state.dropped.map(\.sequence)
    lastSequence =
      (evidence.segments.map(\.record.sequence) + unlisted + dropped).max() ?? 0
  }

  mutating func plan(using generator: inout some RandomNumberGenerator) throws(LogError) {
    let boot = Boot(counter: (state.boots.last?.counter ?? 0) + 1, random: generator.next())
    steps += try evidence.quarantineNonRegularCopies(in: directory)
    removeLeftovers()
    try quarantineAmbiguousTail(boot)
    let wasClosed = state.isClosed
    let active = try recoverTail(using: &generator)
    dropSuperseded()
    let shortening = shortenTails()
    apply(.opened(boot))
    state.epochs = evidence.epochs
    if !isMember { state.epochs.begin(boot.epochID(0), at: active.end.index + 1) }
    // The new manifest commits the removal of the tail, so any loss record must be durable first.
    var votes = rewriteVotes(active, wasClosed: wasClosed)
    restoreHeaders()
    steps += evidence.watermark.repairSteps(incarnation: state.incarnation)
    // Use a new edit number to distinguish the new manifest from the manifest it replaces.
    var position = rewriteManifests(number: lastEditNumber + 1)
    // Seal only after the manifest is durable. The edit that ended a segment may have been only in
    // the page cache, and a footer in a segment that has not ended looks like corruption.
    if sealEndedSegments() { position = rewriteManifests(number: lastEditNumber + 2) }
    if isMember || !shortening.isEmpty {
      // Record the edit, so that recovery detects a later rollback of the manifests. It would otherwise
      // reuse a boot counter that a peer has seen, or look for entries in a tail that is gone.
      votes.generation += 1
      votes.manifestEdit = position.number
      steps += RecoveryPlan.overwriteVotes(with: votes)
    }
    steps += shortening
    try cleanUp()
    opened = OpenedLog(
      manifest: state, manifestPosition: position, hardState: votes.state,
      lossRecord: votes.lossRecord, voteGeneration: votes.generation, active: active,
      lastSequence: lastSequence, boot: boot,
      reserveBytes: evidence.files.first {
        $0.name == DirectoryEvidence.FileNames.reserve && $0.isRegular
      }?.size, removed: removableSegments, isClusterMember: isMember,
      watermark: evidence.watermark.record, clusterName: votes.clusterName,
      isSoleVoter: votes.isSoleVoter)
  }

  /// Applies a change to the planned manifest state. An invalid change is a bug in the planner and
  /// traps.
  mutating func apply(_ change: ManifestChange) {
    do {
      try state.apply(change)
    } catch {
      preconditionFailure("recovery planned an invalid manifest change: \(error)")
    }
  }

  /// Deletes leftover files. This happens before any new file is created, because an earlier
  /// recovery may have filled the disk with files that it did not finish.
  ///
  /// Dropped segments are deleted later, once the manifest that drops them is known to be durable.
  private mutating func removeLeftovers() {
    let dropped = Set(state.dropped.map(\.description))
    for file in evidence.unlistedFiles where !dropped.contains(file.file.name) {
      guard Verdict.decide(.unlisted(file.content, isLive: false)) == .leftover else { continue }
      steps.append(.remove(file.file.name))
    }
  }

  /// Copies a tail that may have been acknowledged to `quarantine/` before it is discarded.
  private mutating func quarantineAmbiguousTail(_ boot: Boot) throws(LogError) {
    let quarantine = DirectoryEvidence.FileNames.quarantine
    let ambiguous = diagnosis.findings.first { $0.verdict == .ambiguousTail }
    var tails = [member?.discardedTail ?? ambiguous.map { ($0.file, $0.offset ?? 0) }].compactMap(
      \.self)
    if let member, member.isRebuilt {
      tails = member.sources.compactMap { record in record.end.map { (record.fileName, $0.offset) }
      }
      // A successor proves a segment durable, unless an interrupted repair created the successor.
      steps += tails.flatMap { [.sync($0.file), .close($0.file)] }
    }
    guard !tails.isEmpty else { return }
    steps.append(.makeDirectory(quarantine))
    for (file, offset) in tails {
      let name = "\(file).from-\(offset).boot-\(boot.counter)"
      // An interrupted recovery may have made this copy, and left no room for another.
      if let saved = try? contents(of: "\(quarantine)/\(name)", from: 0),
        saved == (try? contents(of: file, from: offset))
      {
        continue
      }
      let copy = try directory.quarantineName(name)
      // Copy to a temporary name, so that the next attempt deletes a copy that filled the disk.
      let temporary = DirectoryEvidence.FileNames.temporary(file)
      steps += [
        .copy(file, from: offset, to: temporary), .sync(temporary), .rename(temporary, to: copy),
      ]
    }
    steps += [.syncDirectory(quarantine), .syncDirectory(nil)]
  }

  private func contents(of name: String, from offset: Int) throws -> Bytes {
    let file = try directory.open(name, .read)
    return try file.read(max(file.size() - offset, 0), at: offset)
  }

  private mutating func rewriteManifests(number: UInt64) -> ManifestPosition {
    let (image, position) = RecoveryPlan.manifestImage(state, number: number, options)
    steps += RecoveryPlan.replaceManifests(image)
    return position
  }

  private mutating func restoreHeaders() {
    for segment in evidence.segments where segment.header == .corrupt {
      let name = segment.record.fileName
      let expected = segment.record.header(group: state.group)
      let header = expected.encoded()
      // A newer minor version may have written header fields that the manifest does not store. Keep
      // the corrupt header in that case, because a header with a different checksum would appear to
      // belong to another segment.
      let written = try? SegmentHeader(decoding: header.span)
      guard written?.checksum == expected.checksum else { continue }
      steps += [.write(name, header, at: 0), .sync(name), .close(name)]
    }
  }

  /// Rebuilds bad footers and seals ended segments. Returns whether any footer will be written.
  private mutating func sealEndedSegments() -> Bool {
    var sealed = false
    let kept = Set(state.segments.filter { !$0.hasDiscardedTail }.map(\.uid))
    for segment in evidence.segments where kept.contains(segment.record.uid) {
      let record = segment.record
      let name = record.fileName
      let header = record.header(group: state.group)
      // The seal's digest covers every byte, so a segment with a read error cannot be sealed.
      guard let end = record.end, let scan = segment.scan,
        segment.footer == nil,
        scan.end.ordinal >= end.ordinal, scan.failure == nil
      else { continue }
      let footer = scan.footer.encoded(header: header)
      let size = scan.end.offset + footer.count
      steps += [
        .write(name, footer, at: scan.end.offset), .sync(name),
        .truncate(name, to: size), .sync(name), .close(name),
      ]
      apply(.sealed(record.uid, SegmentSeal(size: size, digest: scan.digest)))
      sealed = true
    }
    return sealed
  }

  /// Drops ended segments that contribute no entries, such as those that recovery copied in full.
  /// The most recent such segment is kept for later inspection.
  private mutating func dropSuperseded() {
    let empty = state.segments.dropLast().filter(\.endsWithoutEntries)
    for record in empty.dropLast() { apply(.dropped(record.uid)) }
  }

  /// Returns the steps that free the discarded tails, so that a crash loop does not fill the disk. The
  /// most recent tail stays unless space is scarce. The steps must follow the new manifest. They sync,
  /// because the next recovery relies on the freed space before it could repeat them.
  private mutating func shortenTails() -> [DiskStep] {
    var steps: [DiskStep] = []
    let cut = state.segments.indices.filter { state.segments[$0].hasDiscardedTail }
    for i in cut.dropLast(isSpaceScarce ? 0 : 1) {
      let record = state.segments[i]
      guard let size = record.end?.offset,
        let found = evidence.segments.first(where: { $0.record.uid == record.uid }),
        found.record.hasDiscardedTail || isSpaceScarce, found.header == .valid,
        found.fileBytes ?? 0 > size
      else { continue }
      state.segments[i].capacity = size
      let name = record.fileName
      steps += [.truncate(name, to: size), .sync(name), .close(name)]
    }
    return steps
  }

  /// Plans the rewrite of both vote files and returns their resulting contents. Skips the rewrite
  /// if the log was closed cleanly and the files need no change.
  private mutating func rewriteVotes(
    _ active: ActiveSegment, wasClosed: Bool
  ) -> VoteFile {
    let files = evidence.votes.compactMap(\.file)
    let verdict = diagnosis.findings.first { $0.file.hasPrefix("vote-") }?.verdict
    let generationMax = Layout.indexMax - RecoveryPlan.counterMargin
    if verdict == nil, wasClosed, newLoss == nil, let file = files.first,
      file.generation < generationMax, file.isClusterMember == isMember
    {
      return file
    }
    var hardState = HardState(term: active.end.term + 1)
    var lossRecord: LossRecord?
    if verdict != .voteLost, let newest = files.max(by: { $0.generation < $1.generation }) {
      hardState = newest.state
      lossRecord = newest.lossRecord
    } else if let highest = files.map(\.state.term).max() {
      hardState.term = max(hardState.term, highest + 1)
    }
    lossRecord = newLoss?.merged(with: lossRecord) ?? lossRecord
    // Restart the generation at 1 if it is near its limit, which no real log reaches. After a crash
    // between the two renames, the remaining old file then has the higher generation, so the next
    // recovery uses the old file.
    let highest = files.map(\.generation).max() ?? 0
    let generation = highest < generationMax ? highest + 1 : 1
    var vote = VoteFile(
      generation: generation, state: hardState, incarnation: state.incarnation,
      group: state.group, lossRecord: lossRecord, isClusterMember: isMember,
      manifestEdit: evidence.vote?.manifestEdit ?? 0,
      clusterName: evidence.newestVote?.clusterName)
    vote.isSoleVoter = evidence.vote?.isSoleVoter == true
    steps += RecoveryPlan.replaceVotes(evidence.votes, with: vote)
    return vote
  }

  private var isMember: Bool { options.isMember || evidence.isClusterMember }

  /// The loss record for the entries that a cluster member is about to discard, if any.
  private var newLoss: LossRecord? {
    if let member { return member.loss }
    // Recovery rewrites an erased header, which may be the only sign of erased frames.
    let active = evidence.segments.last
    let isErased =
      evidence.manifest?.state.isClosed == false && active?.isHeaderErased == true
      && active?.retainedScan?.end.ordinal == 0
    guard isMember, isErased || diagnosis.findings.contains(where: { $0.verdict == .ambiguousTail })
    else { return nil }
    return evidence.vote.map { LossRecord(term: $0.state.term, upperBound: nil) }
  }

  /// The dropped segments to delete. Paths that are not regular files are excluded, because the log
  /// did not create them.
  private var removableSegments: [SegmentName] {
    let unrecognized = Set(evidence.unrecognizedFiles.map(\.name))
    return state.dropped.filter { !unrecognized.contains($0.description) }
  }

  /// Deletes dropped segments and moves orphans to `quarantine/`.
  private mutating func cleanUp() throws(LogError) {
    var needsSync = false
    for name in removableSegments {
      steps.append(.remove(name.description))
      needsSync = true
    }
    var orphans = evidence.segments.filter { $0.fileBytes != nil }.map(\.record.fileName)
    for file in evidence.unlistedFiles {
      if Verdict.decide(.unlisted(file.content, isLive: false)) == .leftover {
        // The file is deleted above or by `removeLeftovers`, but the directory still needs a sync.
        needsSync = true
      } else {
        orphans.append(file.file.name)
      }
    }
    let known = Set(state.segments.map(\.fileName) + state.dropped.map(\.description))
    let quarantine = DirectoryEvidence.FileNames.quarantine
    for name in orphans where !known.contains(name) {
      steps += [
        .makeDirectory(quarantine), .rename(name, to: try directory.quarantineName(name)),
        .syncDirectory(quarantine),
      ]
      needsSync = true
    }
    if needsSync { steps.append(.syncDirectory(nil)) }
  }
}
