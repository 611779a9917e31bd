import LogBuffers
package import LogFormat
package import LogIO

/// The result of reading a log file that is not listed in the manifest.
package struct UnlistedFileEvidence: Sendable {
  package var file: FileInfo
  package var content: UnlistedFileKind
  /// The header and frames, if the file is a segment of this log with a valid header.
  package var scan: SegmentScan?
  package var detail: String
  package var failure: ReadFailure?

  /// Whether the file could belong to a newly created log. False if its name or header has a
  /// segment sequence number or first index above 1.
  fileprivate var mayBeFirstSegment: Bool {
    guard let name = SegmentName(file.name) else { return true }
    let header = scan?.header
    return name.sequence <= 1 && name.firstIndex <= 1 && header?.sequence ?? 1 <= 1
      && header?.firstIndex ?? 1 <= 1
  }
}

/// How much of a log directory a scan reads.
public enum ScanDepth: Sendable {
  /// Reads only the data that recovery needs. For an intact sealed segment, that is the header and
  /// the footer without its batch index.
  case recovery
  /// Also reads the batch index of every sealed segment.
  case batchIndexes
  /// Reads and verifies every frame of the log.
  case full
}

/// The observed state of a log directory, which is the input to `Diagnosis`.
///
/// Collecting evidence never writes. At `ScanDepth.recovery`, it reads the manifests, the vote
/// files, the unsealed segments and about two pages of each sealed segment, regardless of how many
/// batches that segment contains.
package struct DirectoryEvidence: Sendable {
  package var path: String
  package var files: [FileInfo]
  /// The two copies of the manifest.
  package var manifests: [ManifestCopy]
  /// The two copies of the hard state.
  package var votes: [VoteCopy]
  package var watermark = WatermarkEvidence.missing
  package var segments: [SegmentEvidence] = []
  package var unlistedFiles: [UnlistedFileEvidence] = []
  /// Files that do not belong to the log.
  package var unrecognizedFiles: [FileInfo] = []
  /// Whether a writer has the directory locked.
  package var isLive: Bool
  /// Whether a snapshot is the only sign that the directory belongs to a cluster member.
  var hasMemberSnapshot = false

  /// The authoritative manifest, which is the usable copy with the higher last edit number, or
  /// `nil` if neither copy is usable. In a tie, a copy with a clean tail is preferred.
  package var manifest: ManifestScan? {
    let usable = manifests.compactMap(\.scan)
    return usable.max {
      ($0.lastEditNumber, $0.isClean ? 1 : 0) < ($1.lastEditNumber, $1.isClean ? 1 : 0)
    }
  }

  /// Whether the directory belongs to a cluster member, as shown by a vote file, the watermark or
  /// a snapshot.
  ///
  /// Recovery and repair check this so that a member never loses data without a loss record, even
  /// if the caller treats the directory as a standalone log.
  package var isClusterMember: Bool {
    hasMemberSnapshot || watermark.record?.memberCount ?? 0 > 0
      || votes.contains { $0.file?.isClusterMember == true }
  }
  /// Whether the directory belongs to a cluster member or to a node that is still bootstrapping.
  package var belongsToNode: Bool {
    isClusterMember || files.contains { $0.name == FileNames.bootstrap }
  }
  /// The newest usable vote file, or `nil` if there is none or the two contradict each other.
  package var vote: VoteFile? {
    guard let newest = newestVote else { return nil }
    let isConsistent = votes.compactMap(\.file).allSatisfy {
      $0 == newest || $0.generation < newest.generation && $0.incarnation == newest.incarnation
    }
    return isConsistent ? newest : nil
  }

  /// The usable vote copy with the highest generation, even if the other copy contradicts it.
  package var newestVote: VoteFile? {
    votes.compactMap(\.file).max { $0.generation < $1.generation }
  }

  /// The highest manifest edit number that a frame, a vote file or the watermark references.
  ///
  /// Unlisted segments are included. If both manifest copies were replaced by older versions, the
  /// frames that reference the lost edits may all be in segments that those versions do not list.
  /// While a writer is running, unlisted segments and vote files are ignored, because the writer
  /// may have written them after the scan read the manifest.
  var highestReferencedEdit: UInt64 {
    var edits = segments.compactMap(\.scan?.manifestEdit) + [watermark.record?.manifestEdit ?? 0]
    if !isLive {
      edits +=
        unlistedFiles.compactMap(\.scan?.manifestEdit) + votes.compactMap(\.file?.manifestEdit)
    }
    return edits.max() ?? 0
  }

  package var hasSnapshot: Bool { files.contains { SnapshotName($0.name) != nil } }

  var shutdown: BreakFacts.Shutdown {
    isLive ? .live : manifest?.state.isClosed == true ? .clean : .unclean
  }

  /// The names of files that this version can read but not write. Usually empty.
  var readOnlyFiles: [String] {
    var names = zip(ManifestHeader.names, manifests)
      .filter { $0.1.scan?.isWritable == false }.map(\.0)
    names += segments.filter(\.isReadOnly).map(\.record.fileName)
    return names + unlistedFiles.filter { $0.scan?.header.isReadOnly == true }.map(\.file.name)
  }

  /// Whether the directory shows any sign of a previously initialized log, such as a batch or a
  /// saved vote. Unreadable segments and vote files count as such a sign.
  ///
  /// An interrupted initialization leaves only vote files of generation 0 and an empty first
  /// segment.
  var isInitialized: Bool {
    segments.contains { ($0.scan?.end.ordinal ?? 1) > 0 }
      || unlistedFiles.contains {
        $0.content != .empty && $0.content != .leftover && SegmentName($0.file.name) != nil
      }
      || unlistedFiles.contains { !$0.mayBeFirstSegment }
      || files.contains { $0.name == FileNames.reserve && $0.isRegular }
      || votes.contains { ($0.file?.generation ?? 0) > 0 || $0.failure != nil }
      || watermark.record?.generation ?? 0 > 0
  }
}

/// Receives the progress of a scan as the number of bytes processed and the total number of bytes.
public typealias ProgressHandler = (_ done: Int, _ total: Int) -> Void

extension DirectoryEvidence {
  /// The names of auxiliary files in a log directory.
  package enum FileNames {
    package static let lock = "LOCK"
    package static let quarantine = "quarantine"
    package static let reserve = "reserve"
    package static let headroom = "headroom"
    /// The file that stores a node's state during cluster bootstrap.
    package static let bootstrap = "forming"
    package static let bootstrapTemporary = "forming.tmp"
    /// The snapshot that is being written, and the snapshot or segment that is being received.
    package static let takenSnapshot = "snapshot.taken.tmp"
    package static let receivedFile = "snapshot.received.tmp"
    /// The subdirectory that exists until `restore` or `recover-quorum` has created the log.
    package static let staging = "restore.unfinished"
    package static func preallocated(_ number: UInt64) -> String { "spare-\(number)" }

    /// Returns whether `name` is a temporary or preallocated file of the log. The match is exact
    /// because recovery deletes these files, and a similar name may belong to a user's file.
    package static func isTemporary(_ name: String) -> Bool {
      name == ManifestHeader.temporaryName || name == VoteFile.temporaryName
        || name == WatermarkRecord.temporaryName || name == bootstrapTemporary
        || isUnfinishedData(name)
    }
    /// Returns the temporary name of a segment that is being built or received.
    package static func temporary(_ segment: String) -> String { segment + temporarySuffix }
    /// Returns whether the log can run without creating the file `name`. If so, a directory or
    /// symbolic link with that name does not prevent the log from opening.
    static func isOptional(_ name: String) -> Bool {
      name == reserve || name == headroom || isUnfinishedData(name)
    }
    package static func isAuxiliaryFile(_ name: String) -> Bool {
      name == lock || name == reserve || name == bootstrap || ManifestHeader.names.contains(name)
        || VoteFile.names.contains(name) || name == WatermarkRecord.fileName || name == headroom
    }
    /// Returns whether `name` is a subdirectory that is allowed in a new or existing log directory.
    static func isExpectedDirectory(_ name: String) -> Bool {
      name == quarantine || name == "lost+found"
    }

    private static let temporarySuffix = ".tmp"

    package static func isUnfinishedData(_ name: String) -> Bool {
      name == takenSnapshot || name == receivedFile || isPreallocated(name)
        || name.hasSuffix(temporarySuffix)
          && SegmentName(String(name.dropLast(temporarySuffix.count))) != nil
    }

    package static func isPreallocated(_ name: String) -> Bool {
      let prefix = "spare-"
      guard name.hasPrefix(prefix), let number = UInt64(name.dropFirst(prefix.count)) else {
        return false
      }
      return preallocated(number) == name
    }
  }

  /// Lists a data directory, or throws if `restore` or `recover-quorum` has not finished it. Its
  /// files may then look like an empty directory, a damaged log or a complete one.
  package static func listFinished(_ directory: any StorageDirectory) throws -> [FileInfo] {
    let files = try directory.list()
    if files.contains(where: { $0.name == POSIXDirectory.hostFileName }),
      !files.contains(where: { ManifestHeader.names.contains($0.name) })
    {
      throw LogError(
        .notALogDirectory,
        "\(directory.path) belongs to a host; pass the directory of one of its groups")
    }
    guard files.contains(where: { $0.name == FileNames.staging }) else { return files }
    throw LogError(
      .notALogDirectory,
      "a restore or quorum recovery into \(directory.path) did not finish; run the restore or "
        + "`raftlog recover-quorum` again")
  }

  /// Reads the state of a log directory without modifying it.
  ///
  /// - Parameters:
  ///   - directory: The log directory.
  ///   - depth: How much to read.
  ///   - isLive: Whether a writer has the directory locked. If so, a partially written tail is
  ///     expected.
  ///   - progress: Called after each segment that the manifest lists.
  /// - Throws: The errors of `listFinished`, or `StorageError`.
  package static func collect(
    _ directory: any StorageDirectory, depth: ScanDepth = .recovery, isLive: Bool = false,
    progress: ProgressHandler? = nil
  ) throws -> DirectoryEvidence {
    var evidence = DirectoryEvidence(
      path: directory.path,
      files: try listFinished(directory).filter {
        $0.kind != .directory || !FileNames.isExpectedDirectory($0.name)
      },
      manifests: [], votes: [],
      isLive: isLive)
    // Read the watermark first, so that a running writer cannot advance it beyond the manifest
    // edits and frames that this scan sees.
    evidence.watermark = try WatermarkEvidence.read(in: directory)
    var manifest: ManifestCopy.CachedScan?
    for name in ManifestHeader.names {
      evidence.manifests.append(try ManifestCopy.read(name, in: directory, cache: &manifest))
    }
    for name in VoteFile.names {
      evidence.votes.append(try VoteCopy.read(name, in: directory))
    }
    if let state = evidence.manifest?.state {
      evidence.checkVotes(against: state)
    }
    if let incarnation = evidence.manifest?.state.incarnation ?? evidence.vote?.incarnation {
      evidence.watermark.require(incarnation: incarnation)
    }
    let sizes = Dictionary(evidence.files.map { ($0.name, $0.size) }, uniquingKeysWith: { $1 })
    let total = sizes.values.reduce(0) { Self.saturatingSum($0, $1) }
    var done = 0
    let state = evidence.manifest?.state
    let records = state?.segments ?? []
    for (i, var record) in records.enumerated() {
      // Once a segment has ended, the end in the manifest supersedes the watermark file.
      if record.end == nil {
        record.durableThrough = max(
          record.durableThrough, evidence.watermark.durableOrdinal(of: record.uid))
      }
      var segment = try readSegment(
        record, group: state!.group, in: directory, isActive: i == records.count - 1,
        depth: depth, listedBytes: sizes[record.fileName])
      try segment.computeRetainedScan(
        shutdown: evidence.shutdown, group: state!.group, in: directory)
      evidence.segments.append(segment)
      done = Self.saturatingSum(done, sizes[record.fileName] ?? 0)
      progress?(done, total)
    }
    try evidence.collectUnlistedFiles(directory, state: state)
    if evidence.hasSnapshot, !evidence.isClusterMember { evidence.classifySnapshots(directory) }
    return evidence
  }

  /// Returns `a + b`, or `Int.max` on overflow. The operands are file sizes, which can be
  /// arbitrarily large in a damaged directory.
  private static func saturatingSum(_ a: Int, _ b: Int) -> Int {
    let (sum, overflow) = a.addingReportingOverflow(b)
    return overflow ? .max : sum
  }

  /// Treats vote files that came from another data directory as unusable.
  private mutating func checkVotes(against state: ManifestState) {
    for (i, copy) in votes.enumerated() {
      guard let file = copy.file,
        file.group != state.group || file.incarnation != state.incarnation
      else { continue }
      votes[i] = .unusable(
        FormatError(
          .inconsistent,
          "vote file belongs to another data directory (incarnation \(file.incarnation))", at: 48))
    }
  }

  private static func readSegment(
    _ record: SegmentRecord, group: UID, in directory: any StorageDirectory, isActive: Bool,
    depth: ScanDepth, listedBytes: Int?
  ) throws(StorageError) -> SegmentEvidence {
    var evidence = SegmentEvidence(record: record, isActive: isActive)
    do {
      try evidence.load(
        try directory.open(record.fileName, .read), header: record.header(group: group),
        depth: depth)
    } catch {
      if error.isNotFound { return evidence }
      guard error.isFileSpecific else { throw error }
      // Record the file as unreadable rather than missing, and continue with the other files.
      evidence = SegmentEvidence(record: record, isActive: isActive)
      evidence.fileBytes = listedBytes ?? 0
      evidence.failure = ReadFailure(error)
    }
    return evidence
  }

  /// Sets `hasMemberSnapshot`. If no snapshot is readable, the log counts as standalone only if
  /// a vote file confirms it.
  private mutating func classifySnapshots(_ directory: any StorageDirectory) {
    let headers = files.filter { SnapshotName($0.name) != nil }
      .compactMap { try? SnapshotContent($0.name, in: directory).header }
    hasMemberSnapshot =
      headers.isEmpty
      ? vote == nil : headers.contains { !$0.configuration.isEmpty }
  }

  /// Classifies every file that the manifest does not list.
  private mutating func collectUnlistedFiles(
    _ directory: any StorageDirectory, state: ManifestState?
  ) throws(StorageError) {
    let known = Set(segments.map(\.record.fileName))
    let dropped = Set((state?.dropped ?? []).map(\.description))
    for file in files where !known.contains(file.name) {
      if !file.isRegular, FileNames.isOptional(file.name) || dropped.contains(file.name) {
        unrecognizedFiles.append(file)
        continue
      }
      // The log creates only regular files under these names, so report anything else for the
      // operator to remove. Manifests, vote files and the watermark have their own findings.
      if !file.isRegular, FileNames.isAuxiliaryFile(file.name) || FileNames.isTemporary(file.name) {
        let copyNames = ManifestHeader.names + VoteFile.names + [WatermarkRecord.fileName]
        if !copyNames.contains(file.name) { unlistedFiles.append(nonRegularFileEvidence(file)) }
        continue
      }
      if FileNames.isAuxiliaryFile(file.name) { continue }
      if SegmentName(file.name) != nil, !file.isRegular {
        unlistedFiles.append(nonRegularFileEvidence(file))
      } else if dropped.contains(file.name) || FileNames.isTemporary(file.name) {
        let detail =
          dropped.contains(file.name)
          ? "segment was dropped from the log" : "temporary or preallocated file"
        unlistedFiles.append(UnlistedFileEvidence(file: file, content: .leftover, detail: detail))
      } else if SegmentName(file.name) != nil {
        if let unlisted = try classifyUnlistedSegment(file, in: directory, state: state) {
          unlistedFiles.append(unlisted)
        }
      } else {
        unrecognizedFiles.append(file)
      }
    }
  }

  /// Returns the evidence for a directory entry that has a log file's name but is not a regular
  /// file.
  private func nonRegularFileEvidence(_ file: FileInfo) -> UnlistedFileEvidence {
    let isSegment = SegmentName(file.name) != nil
    var error = StorageError(opening: file, in: path)
    if file.name == FileNames.lock {
      error = StorageError(.lock, path: error.path, errno: error.errno)
    }
    return UnlistedFileEvidence(
      file: file, content: .unreadable,
      detail: isSegment ? "name is reserved for a segment" : "name is reserved for a log file",
      failure: ReadFailure(error))
  }

  private func classifyUnlistedSegment(
    _ info: FileInfo, in directory: any StorageDirectory, state: ManifestState?
  ) throws(StorageError) -> UnlistedFileEvidence? {
    do {
      return try classifyUnlistedSegment(try directory.open(info.name, .read), info, state: state)
    } catch {
      // A live writer removed the file after the directory was listed.
      if error.isNotFound { return nil }
      guard error.isFileSpecific else { throw error }
      return UnlistedFileEvidence(
        file: info, content: .unreadable, detail: "unreadable file with a segment name",
        failure: ReadFailure(error))
    }
  }

  private func classifyUnlistedSegment(
    _ file: any StorageFile, _ info: FileInfo, state: ManifestState?
  ) throws(StorageError) -> UnlistedFileEvidence {
    let headerRead = try file.readTolerantly(Layout.segmentHeader, at: 0)
    var failure: ReadFailure?
    failure.record(headerRead)
    let header: SegmentHeader
    do throws(FormatError) {
      header = try SegmentHeader(decoding: headerRead.bytes.span)
    } catch {
      let isUnsupportedFormat = error.code == .unsupported
      var content: UnlistedFileKind = isUnsupportedFormat ? .unsupportedFormat : .invalidHeader
      if !isUnsupportedFormat {
        var window = try FileWindow(file)
        // If only zeros follow the invalid header, the file holds no frames and is treated as a
        // leftover from a crash during its creation. Unreadable sectors do not count as zeros,
        // because they may contain a frame.
        let isBlank = try window.isZero(from: Layout.segmentHeader)
        failure = ReadFailure.merging(failure, window.failure)
        content = isBlank ? .leftover : failure == nil ? .invalidHeader : .unreadable
      }
      return UnlistedFileEvidence(
        file: info, content: content, detail: error.message, failure: failure)
    }
    if let state, header.group != state.group {
      return UnlistedFileEvidence(
        file: info, content: .otherGroup, detail: "segment has group ID \(header.group)")
    }
    var scan = try SegmentScan.scan(file, header: header)
    // A segment received from a peer gets a local name before it is added to the manifest. Ignore
    // the edit numbers in its frames, which refer to the peer's manifest.
    let isFromPeer = SegmentName(info.name).map { $0.sequence != header.sequence } ?? false
    if isFromPeer { scan.manifestEdit = 0 }
    failure = ReadFailure.merging(failure, scan.failure)
    let isEmpty = scan.end.ordinal == 0 && scan.breaks.allSatisfy { $0.shape == .zeros }
    let last = segments.last?.scan
    let content: UnlistedFileKind
    let batches = RangeFormat.count(scan.readableBatches.count, "batch", "batches")
    var detail = "segment with \(batches) is not listed in the manifest"
    if let error = scan.unsupported {
      content = .unsupportedFormat
      detail = error.message
    } else if isEmpty {
      content = .empty
      detail = "empty segment"
    } else if scan.failure != nil {
      // Without the unreadable bytes, a redundant copy cannot be distinguished from part of the
      // log.
      content = .unreadable
    } else if header.purpose != .roll {
      content =
        isRedundantCopy(scan) || !isFromPeer && isUnusedRepack(scan) ? .redundantCopy : .orphan
    } else if !isFromPeer, let last, header.previousIndex == last.end.index,
      header.sequence > last.header.sequence
    {
      content = .continuesLog
    } else {
      content = .orphan
    }
    return UnlistedFileEvidence(
      file: info, content: content, scan: scan, detail: detail, failure: failure)
  }

  /// Returns whether a crash left this repacked segment just before the edit that would have listed
  /// it. Its sources are then still listed and present.
  private func isUnusedRepack(_ scan: SegmentScan) -> Bool {
    let sources = segments.filter {
      $0.record.firstIndex <= scan.end.index
        && $0.record.end?.index ?? .max >= scan.header.firstIndex
    }
    guard scan.header.purpose == .repacked, let end = sources.last?.record.end else { return false }
    return end.index == scan.end.index && end.term == scan.end.term
      && sources.allSatisfy {
        $0.fileBytes != nil && $0.header == .valid && $0.record.sequence < scan.header.sequence
          && ($0.footer != nil || $0.record.seal == nil)
      }
  }

  /// The epochs of a standalone log, including those that only the active segment records.
  package var epochs: EpochHistory { epochs(withActive: segments.last?.scan) }

  func epochs(withActive scan: SegmentScan?) -> EpochHistory {
    guard let state = manifest?.state, !isClusterMember else { return EpochHistory() }
    guard let active = state.active, let boot = state.boots.last else { return state.epochs }
    var epochs = state.epochs
    for (ordinal, index) in scan?.truncations ?? [] where ordinal > active.durableThrough {
      epochs.begin(boot.epochID(frame: ordinal, of: active.uid), at: index + 1)
    }
    return epochs
  }

  /// Returns whether an unlisted segment is a copy that can be deleted without losing entries.
  ///
  /// There are three cases:
  ///
  /// - No frame references a manifest edit (see `SegmentCopy`), and listed segments contain every
  ///   batch. An interrupted recovery left this copy, and it is redundant.
  /// - A frame references a manifest edit, so a writer appended to the segment and it is not
  ///   redundant. If the manifests are missing that edit, the verdict is O.
  /// - The copy contains entries that its source does not. Either a power failure during recovery
  ///   lost source entries that were only in the page cache, or the manifest was replaced by an
  ///   older version. The two causes are indistinguishable and the first is an ordinary crash, so
  ///   the log opens and the copy is quarantined.
  private func isRedundantCopy(_ scan: SegmentScan) -> Bool {
    !scan.hasAppendedFrames && scan.isContained(in: segments.compactMap(\.scan))
  }
}
