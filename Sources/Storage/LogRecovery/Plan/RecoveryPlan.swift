import LogBuffers
package import LogFormat
package import LogIO

/// The disk steps that must run, in order, before a log accepts requests.
///
/// Invariants:
/// - After a crash between any two steps, the next recovery produces the same log.
/// - Data is discarded only if it was never acknowledged as durable or has been copied to
///   `quarantine/`.
/// - Data that may exist only in the page cache is rewritten before the log depends on it.
package struct RecoveryPlan: Sendable {
  package let steps: [DiskStep]
  /// The state of the log after all steps have run.
  package let opened: OpenedLog
  /// The findings that the plan addresses.
  package let findings: [Finding]
}

extension RecoveryPlan {
  /// Plans the recovery of an existing log or the creation of a new log.
  ///
  /// - Throws: `LogError` if the log cannot be opened for writing. Causes include a finding
  ///   that prevents opening, a group ID mismatch, a cluster member's lost vote, inconsistent
  ///   state, an I/O error, and a directory with unrecognized files and no log.
  package static func make(
    for diagnosis: Diagnosis, in directory: any StorageDirectory, options: RecoveryOptions,
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> RecoveryPlan {
    if !diagnosis.blockingFindings.isEmpty {
      throw LogError(blockedBy: diagnosis.blockingFindings, path: diagnosis.evidence.path)
    }
    try diagnosis.evidence.requireWritable()
    if diagnosis.isUninitialized {
      return try planNewLog(diagnosis, options: options, using: &generator)
    }
    guard let manifest = diagnosis.evidence.manifest else {
      throw LogError(.lost, "\(diagnosis.evidence.path) has no manifest")
    }
    if let group = options.group, group != manifest.state.group {
      throw LogError(
        .foreign,
        "\(diagnosis.evidence.path) belongs to another cluster "
          + "(group ID \(manifest.state.group), expected \(group))")
    }
    if options.isMember || diagnosis.evidence.isClusterMember,
      diagnosis.findings.contains(where: { $0.verdict == .voteLost })
    {
      throw LogError(voteLostIn: diagnosis)
    }
    var planner = RecoveryPlanner(
      diagnosis, manifest.state, lastEdit: manifest.lastEditNumber, directory, options)
    try planner.plan(using: &generator)
    try requireValid(planner.opened!, path: diagnosis.evidence.path)
    return RecoveryPlan(
      steps: planner.steps, opened: planner.opened!, findings: diagnosis.findings)
  }

  /// Plans the recovery of a cluster member's log. The plan reports `findings`.
  package static func make(
    for log: MemberLog, findings: [Finding], in directory: any StorageDirectory,
    options: RecoveryOptions, using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> RecoveryPlan {
    var planner = RecoveryPlanner(
      log.diagnosis, log.state, lastEdit: log.lastEditNumber, directory, options, member: log)
    try planner.plan(using: &generator)
    try requireValid(planner.opened!, path: directory.path)
    return RecoveryPlan(steps: planner.steps, opened: planner.opened!, findings: findings)
  }

  /// Plans the creation of a new log. The first manifest rename is the commit point, so the vote
  /// files and the first segment are made durable before it.
  private static func planNewLog(
    _ diagnosis: Diagnosis, options: RecoveryOptions,
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> RecoveryPlan {
    let evidence = diagnosis.evidence
    if let file = evidence.unrecognizedFiles.first {
      throw LogError(
        .notALogDirectory,
        "\(evidence.path) contains no log but is not empty (found \(file.name)); choose "
          + "another directory or move the existing files")
    }
    let group = options.group ?? UID(using: &generator)
    var state = ManifestState(
      group: group, incarnation: options.incarnation ?? UID(using: &generator))
    let header = SegmentHeader(
      purpose: .roll, group: group, uid: UID(using: &generator), salt: generator.next(),
      sequence: 1, firstIndex: 1, previousTerm: 0)
    let record = SegmentRecord(header: header, capacity: options.segmentBytes)
    // A member reopens its new log before it runs, and that is its first boot.
    let boot = Boot(counter: options.isMember ? 0 : 1, random: generator.next())
    state.segments = [record]
    state.boots = [boot]
    if !options.isMember { state.epochs.begin(boot.epochID(0), at: 1) }
    let vote = VoteFile(
      generation: 0, state: HardState(), incarnation: state.incarnation, group: group,
      isClusterMember: options.isMember, clusterName: options.clusterName)
    var steps: [DiskStep] = evidence.unlistedFiles.map { .remove($0.file.name) }
    for name in VoteFile.names { steps += Self.newFile(name, vote.encoded()) }
    steps += Self.newFile(
      WatermarkRecord.fileName, WatermarkRecord(incarnation: state.incarnation).encodedFile())
    steps += [
      .create(record.fileName, zeros: record.capacity),
      .write(record.fileName, header.encoded(), at: 0),
      .sync(record.fileName),
      .syncDirectory(nil),
    ]
    let (image, position) = manifestImage(state, number: 1, options)
    steps += Self.replaceManifests(image)
    let active = ActiveSegment(
      record: record,
      end: SegmentEnd(after: header),
      durableOrdinal: 0, batches: [], digest: CRC32C.checksum(header.encoded().span))
    return RecoveryPlan(
      steps: steps,
      opened: OpenedLog(
        manifest: state, manifestPosition: position, hardState: HardState(), voteGeneration: 0,
        active: active, lastSequence: 1, boot: boot, reserveBytes: nil,
        isClusterMember: options.isMember, clusterName: options.clusterName),
      findings: diagnosis.findings)
  }

  /// The minimum distance between a counter, such as the last index or the manifest edit number,
  /// and the largest value that the format allows. A log with a smaller margin refuses to open.
  ///
  /// A real log never approaches the limits. A corrupt directory might, and incrementing its
  /// counters would then produce values that cannot be decoded.
  static let counterMargin: UInt64 = 1 << 32

  private static func requireValid(
    _ opened: OpenedLog, path: String
  ) throws(LogError) {
    let state = opened.manifest
    try requireRoundTrip(state, number: opened.manifestPosition.number, path: path)
    try requireCounterMargin(
      state, sequence: opened.lastSequence, edit: opened.manifestPosition.number,
      term: opened.hardState.term, path: path)
    // The manifest does not record the active segment's end, so check that separately.
    let end = opened.active.end
    try requireCounterMargin(
      lastIndex: max(end.index, state.previousIndex), term: end.term, path: path)
    try requireConsistentTerms(state, end, path: path)
  }

  /// Throws if the last segment records a previous term above the term of the log's last entry, or
  /// if the last compacted entry is still stored and its term differs from the term in the
  /// manifest. Readers would reject entries appended to such a log.
  private static func requireConsistentTerms(
    _ state: ManifestState, _ end: SegmentEnd, path: String
  ) throws(LogError) {
    let runs = state.segments.compactMap(\.end).flatMap(\.termRuns) + end.termRuns
    let lastTerm = runs.last?.term ?? state.previousTerm
    guard end.term <= lastTerm else {
      throw LogError(
        .corrupt,
        "\(path) was not modified: the last segment records previous term \(end.term), but the "
          + "log's last entry has term \(lastTerm)")
    }
    // The last compacted entry may still be stored in the first segment.
    let previous =
      end.index < state.previousIndex
      ? nil : runs.last { $0.firstIndex <= state.previousIndex }
    guard let previous, previous.term != state.previousTerm else { return }
    throw LogError(
      .corrupt,
      "\(path) was not modified: the manifest records term \(state.previousTerm) for entry "
        + "\(state.previousIndex), but that entry has term \(previous.term)")
  }

  /// Throws if the segment sequence, edit number or boot counter is too close to its limit, or if
  /// the term exceeds its limit.
  static func requireCounterMargin(
    _ state: ManifestState, sequence: UInt64, edit: UInt64, term: Term, path: String
  ) throws(LogError) {
    let boot = state.boots.last?.counter ?? 0
    guard sequence <= Layout.sequenceMax - counterMargin,
      edit <= Layout.indexMax - counterMargin,
      boot <= Layout.indexMax - counterMargin, term <= Layout.indexMax
    else {
      throw LogError(
        .corrupt,
        "\(path) was not modified: a counter is too close to its limit (segment sequence "
          + "\(sequence), manifest edit \(edit), boot \(boot), term \(term))")
    }
  }

  /// Throws if the last entry's index is too close to its limit or its term exceeds the limit.
  static func requireCounterMargin(
    lastIndex index: LogIndex, term: Term, path: String
  ) throws(LogError) {
    guard index <= Layout.indexMax - counterMargin, term <= Layout.indexMax else {
      throw LogError(
        .corrupt,
        "\(path) was not modified: the last entry's index or term is too close to its limit "
          + "(index \(index), term \(term))")
    }
  }

  /// Throws unless `state` can be encoded and decoded unchanged. A state derived from a corrupt
  /// directory may contain out-of-range values.
  static func requireRoundTrip(
    _ state: ManifestState, number: UInt64, path: String
  ) throws(LogError) {
    do throws(FormatError) {
      try ManifestEdit.requireEncodable(state.changes)
      let image = ManifestImage(state: state, number: number, preallocation: 0)
      let read = try ManifestCopy.scan(image.bytes)
      guard read.state == state, read.isClean else {
        throw FormatError(.inconsistent, "decoding it yields a different state")
      }
    } catch {
      throw LogError(
        .corrupt,
        "\(path) was not modified: the new manifest would be invalid: \(error.message)")
    }
  }

  static func newFile(_ name: String, _ bytes: Bytes) -> [DiskStep] {
    [.create(name, zeros: 0), .write(name, bytes, at: 0), .sync(name)]
  }

  /// Encodes `state` as a new manifest file and returns it with the position for the next edit.
  package static func manifestImage(
    _ state: ManifestState, number: UInt64, _ options: RecoveryOptions
  ) -> (image: ManifestImage, position: ManifestPosition) {
    let image = ManifestImage(
      state: state, number: number, preallocation: options.manifestPreallocationBytes)
    return (
      image,
      ManifestPosition(
        number: number, checksum: image.checksum, end: image.end, fileBytes: image.bytes.count)
    )
  }

  /// Returns the steps that replace both vote files by rename. The file with the newer vote is
  /// replaced last, so that it survives until the other file is durable.
  ///
  /// Overwriting in place would be unsafe. A killed process may have left one copy only in the page
  /// cache, and a power failure during the overwrite could then tear the only durable copy.
  static func replaceVotes(_ copies: [VoteCopy], with vote: VoteFile) -> [DiskStep] {
    let names = zip(VoteFile.names, copies).sorted { a, b in
      (a.1.file?.generation ?? 0, a.1.file == nil ? 0 : 1)
        < (b.1.file?.generation ?? 0, b.1.file == nil ? 0 : 1)
    }
    return replaceVotes(named: names.map(\.0), with: vote)
  }

  /// Returns the steps that replace the named vote files by rename, in the given order.
  package static func replaceVotes(named names: [String], with vote: VoteFile) -> [DiskStep] {
    replace(names, with: vote.encoded(), via: VoteFile.temporaryName)
  }

  /// Returns the steps that overwrite and sync the vote files one at a time, so that a crash tears
  /// at most one. Both files must already be durable.
  package static func overwriteVotes(with vote: VoteFile) -> [DiskStep] {
    let bytes = vote.encoded()
    return VoteFile.names.flatMap { [.write($0, bytes, at: 0), .sync($0)] }
  }

  /// Returns the steps that replace the watermark file by rename, so that a crash cannot lose a
  /// valid record in the old file.
  package static func replaceWatermark(_ record: WatermarkRecord) -> [DiskStep] {
    replace(
      [WatermarkRecord.fileName], with: record.encodedFile(), via: WatermarkRecord.temporaryName)
  }

  /// Returns the steps that replace the manifests one at a time, so that one copy is always intact
  /// and durable.
  package static func replaceManifests(_ image: ManifestImage) -> [DiskStep] {
    replace(ManifestHeader.names, with: image.bytes, via: ManifestHeader.temporaryName)
  }

  /// Replaces each file in turn, atomically and durably.
  private static func replace(_ names: [String], with bytes: Bytes, via temp: String) -> [DiskStep]
  {
    names.flatMap { newFile(temp, bytes) + [.rename(temp, to: $0), .syncDirectory(nil)] }
  }
}

extension StorageDirectory {
  /// Returns an unused path for `name` in `quarantine/`, adding a numeric suffix if necessary.
  package func quarantineName(_ name: String) throws(LogError) -> String {
    let base = "\(DirectoryEvidence.FileNames.quarantine)/\(name)"
    var candidate = base
    for suffix in 2... {
      do throws(StorageError) {
        _ = try open(candidate, .read)
      } catch {
        if error.isNotFound { return candidate }
        // A directory or symbolic link also occupies the name.
        guard error.isNotRegularFile else { throw LogError(error) }
      }
      candidate = "\(base).\(suffix)"
    }
    preconditionFailure("unreachable: the loop returns at the first unused name")
  }
}

extension DirectoryEvidence {
  /// Returns the steps that quarantine any manifest or vote path that is not a regular file.
  ///
  /// Such a path cannot be written, and renaming a file cannot replace a directory. The other copy
  /// provides the contents.
  func quarantineNonRegularCopies(in directory: any StorageDirectory) throws(LogError)
    -> [DiskStep]
  {
    let copies =
      Array(zip(ManifestHeader.names, manifests.map(\.failure)))
      + Array(zip(VoteFile.names, votes.map(\.failure)))
      + [(WatermarkRecord.fileName, watermark.failure)]
    var steps: [DiskStep] = []
    for (name, failure) in copies where failure?.error.isNotRegularFile == true {
      steps.append(.rename(name, to: try directory.quarantineName(name)))
    }
    guard !steps.isEmpty else { return [] }
    let quarantine = FileNames.quarantine
    return [.makeDirectory(quarantine)] + steps
      + [.syncDirectory(quarantine), .syncDirectory(nil)]
  }

  /// Throws if any file uses a newer feature that this version can read but not write.
  func requireWritable() throws(LogError) {
    guard let name = readOnlyFiles.first else { return }
    throw LogError(
      .unsupported,
      "\(path)/\(name) was written by a newer version of raftlog and is read-only for this "
        + "version; upgrade to write to this log")
  }
}
