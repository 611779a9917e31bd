import LogFormat
package import LogIO

/// The steps that repair a damaged standalone log, and the entries that the repair loses.
///
/// Invariants:
/// - A plan has no steps unless the caller has accepted its `losses` and its `stale` entries.
/// - Files with log data that the repair changes or removes are preserved in `quarantine/`.
/// - Replacing the manifest commits the repair. A crash before that step leaves the log as it was.
/// - The repaired log consists of ended segments followed by one active segment, and can be opened.
package struct RepairPlan: Sendable {
  /// The entries to keep if the damage is in the middle of the log.
  package enum Keep: String, Sendable, CaseIterable {
    /// The entries before the damage.
    case before
    /// The entries after the damage.
    case after
  }

  /// The steps to run in order. Empty if any loss has not been accepted.
  package let steps: [DiskStep]
  /// One-line explanations of the planned changes.
  package let reasons: [String]
  /// One-line warnings for the operator to read before applying the plan.
  package let notes: [String]
  /// The entries that the repaired log will not contain.
  package let losses: [Loss]
  /// The entries that the repaired log will contain, although newer versions of them may be lost.
  package private(set) var stale: [Loss] = []
  /// The losses that result from keeping the entries before the damage, and from keeping those
  /// after it. Empty if both choices lose the same entries.
  package let choices: [Choice]
  /// Whether the caller accepted all of `losses` and `stale`. True if both are empty.
  package let isAccepted: Bool

  /// A side of the damage to keep, and the resulting losses.
  package struct Choice: Hashable, Sendable {
    package let keep: Keep
    package let losses: [Loss]
  }

  /// Whether the directory needs no repair.
  package var isNoOp: Bool { steps.isEmpty && isAccepted }
}

extension RepairPlan {
  /// Plans the repair of a directory.
  ///
  /// - Parameters:
  ///   - diagnosis: The diagnosis of the directory.
  ///   - directory: The log directory. Planning only reads it.
  ///   - accepting: The entries that the caller agrees to lose. The plan has no steps unless these
  ///     ranges cover all its losses.
  ///   - acceptsStale: Whether the caller agrees to keep entries that may be stale. Otherwise, a
  ///     plan that keeps any has no steps.
  ///   - keep: The side of the damage to keep.
  ///   - options: The sizes of new files.
  ///   - generator: The source of UIDs and salts.
  /// - Throws: `LogError` if the directory cannot be repaired. The code is `storage` if an I/O
  ///   error prevented reading data that the repair would discard, and `invalidOptions` for the
  ///   directory of a node, whose damage is evidence that its own recovery needs.
  package static func make(
    for diagnosis: Diagnosis, in directory: any StorageDirectory,
    accepting: [Loss], acceptsStale: Bool = false, keep: Keep,
    options: RecoveryOptions = RecoveryOptions(),
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> RepairPlan {
    guard !diagnosis.evidence.belongsToNode else {
      throw LogError(
        .invalidOptions,
        "\(diagnosis.evidence.path) belongs to a cluster node; start the node, which repairs itself"
      )
    }
    return try plan(diagnosis, directory, accepting, acceptsStale, keep, options, &generator)
  }

  /// Returns the entries outside the first readable range of any log, including that of a node.
  package static func losses(of diagnosis: Diagnosis, in directory: any StorageDirectory)
    throws(LogError) -> [Loss]
  {
    var generator = SplitMix64(seed: 0)
    return try plan(diagnosis, directory, [], false, .before, RecoveryOptions(), &generator).losses
  }

  private static func plan(
    _ diagnosis: Diagnosis, _ directory: any StorageDirectory, _ accepting: [Loss],
    _ acceptsStale: Bool, _ keep: Keep, _ options: RecoveryOptions,
    _ generator: inout some RandomNumberGenerator
  ) throws(LogError) -> RepairPlan {
    let path = diagnosis.evidence.path
    if diagnosis.isUninitialized { throw LogError(.noLog, "\(path) contains no log") }
    let rejected = diagnosis.findings.filter { $0.verdict.severity == .refused }
    if !rejected.isEmpty { throw LogError(blockedBy: rejected, path: path) }
    // Do not rebuild or discard data that may be intact but is currently unreadable.
    let readErrors = diagnosis.blockingReadErrors
    if !readErrors.isEmpty { throw LogError(blockedBy: readErrors, path: path) }
    if diagnosis.findings.isEmpty {
      return RepairPlan(
        steps: [], reasons: [], notes: [], losses: [], choices: [], isAccepted: true)
    }
    try diagnosis.evidence.requireWritable()
    if diagnosis.blockingFindings.isEmpty {
      return try planRecovery(
        diagnosis, in: directory, accepting: accepting, acceptsStale: acceptsStale, options,
        using: &generator)
    }
    var planner = RepairPlanner(diagnosis, directory, options, accepting: accepting)
    try planner.plan(keep, using: &generator)
    let isAccepted = accepting.cover(planner.losses) && (acceptsStale || planner.stale.isEmpty)
    let steps = isAccepted ? try planner.allSteps() : []
    let deferred = diagnosis.findings.filter {
      !$0.verdict.preventsOpen && $0.verdict.severity >= .corrupt
    }
    let notes =
      planner.notes
      + deferred.map { "deferred until the log is next opened: \($0); \($0.verdict.action)" }
      + voteNotes(diagnosis)
    return RepairPlan(
      steps: steps, reasons: planner.reasons, notes: notes, losses: planner.losses,
      stale: planner.stale, choices: planner.choices, isAccepted: isAccepted)
  }

  /// Returns what the operator must accept to keep the entries `first` through `last` and lose the
  /// `known` ones, and a note for each doubt.
  ///
  /// A repair removes the evidence for a doubt. If the end of the log is in doubt, and neither a stale
  /// entry nor a known loss says so, the entries after `last` therefore count as lost.
  static func consent(
    for doubts: [Doubt], keeping first: LogIndex, through last: LogIndex, losing known: [Loss]
  ) -> (stale: [Loss], losses: [Loss], notes: [String]) {
    let stale = first <= last ? doubts.affecting(first...last) : []
    let isEndReported =
      stale.contains { $0.entries.contains(last) } || known.contains { $0.last ?? .max > last }
    let ends = isEndReported ? [] : doubts.filter(\.entries.isOpenEnded)
    return (
      stale.entries(from: first, through: last),
      Loss.merged(known + ends.map { Loss(first: max($0.entries.first, last + 1)) }),
      (stale + ends).map(\.description)
    )
  }

  /// Returns advice for the operator if the vote is lost, which a repair cannot fix.
  private static func voteNotes(_ diagnosis: Diagnosis) -> [String] {
    let evidence = diagnosis.evidence
    // Without a manifest, the diagnosis does not evaluate the vote files, so check them here.
    let isLost =
      evidence.manifest == nil
      ? evidence.votes.allSatisfy { $0.file == nil }
      : diagnosis.findings.contains { $0.verdict == .voteLost }
    guard isLost else { return [] }
    return [
      "the last saved term and vote are lost, and a repair cannot restore them; no entries are "
        + "affected. If you have an up-to-date copy of \(VoteFile.names[0]) or "
        + "\(VoteFile.names[1]), restore it first. Otherwise, the log continues with no vote in a "
        + "term above every known term"
    ]
  }

  /// Plans a normal recovery, preceded by backups of the files that it changes.
  ///
  /// Normal recovery discards an ambiguous tail without asking. This plan instead has no steps
  /// unless the caller accepts the loss of the entries in that tail.
  private static func planRecovery(
    _ diagnosis: Diagnosis, in directory: any StorageDirectory, accepting: [Loss],
    acceptsStale: Bool, _ options: RecoveryOptions,
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> RepairPlan {
    let evidence = diagnosis.evidence
    let plan = try RecoveryPlan.make(
      for: diagnosis, in: directory, options: options, using: &generator)
    // Leftover files and empty segments contain no log data and need no backup.
    let disposable = Set(
      evidence.unlistedFiles.filter { $0.content == .leftover || $0.content == .empty }
        .map(\.file.name))
    let changed = Set(plan.steps.compactMap(\.changedFile)).subtracting(disposable)
    let names = evidence.files.filter { $0.isRegular && changed.contains($0.name) }.map(\.name)
    let backups = try Self.backupSteps(
      names, beforeEdit: (evidence.manifest?.lastEditNumber ?? 0) + 1, in: directory)
    let active = evidence.segments.last
    let (stale, losses, staleNotes) = consent(
      for: try LogError.wrapping { try diagnosis.doubts(in: directory) },
      keeping: evidence.manifest?.state.firstIndex ?? 1,
      through: active?.retainedScan?.end.index ?? active?.record.previousIndex ?? 0,
      losing: diagnosis.ambiguousLosses)
    let isAccepted = accepting.cover(losses) && (acceptsStale || stale.isEmpty)
    let discarded = losses.map(\.description).joined(separator: ", ")
    let lossNotes =
      losses.isEmpty
      ? []
      : [
        "\(discarded) may have been acknowledged; opening the log for writing causes the same loss "
          + "without confirmation; in both cases any discarded data is saved in quarantine/"
      ]
    return RepairPlan(
      steps: isAccepted ? backups + plan.steps : [],
      reasons: diagnosis.findings.map { "\($0); \($0.verdict.action)" },
      notes: staleNotes + lossNotes + voteNotes(diagnosis), losses: losses, stale: stale,
      choices: [], isAccepted: isAccepted)
  }

  /// Returns the error for a repair that would discard unreadable data without the caller's
  /// consent.
  static func readError(
    _ sector: Range<Int>, of name: String, path: String, _ affectedData: String, loss: Loss? = nil
  ) -> LogError {
    let alternative =
      loss.map { ", or discard the data with `--accept-loss \($0.argumentValue)`" } ?? ""
    return LogError(
      .storage,
      "\(path)/\(name): read error at byte \(sector.lowerBound) (\(sector.count) bytes); the log "
        + "was not modified because \(affectedData) may still be intact; copy the directory to "
        + "a healthy device and repair the copy\(alternative)")
  }

  /// Returns the steps that durably copy the named files to `quarantine/`.
  static func backupSteps(
    _ names: [String], beforeEdit edit: UInt64, in directory: any StorageDirectory
  ) throws(LogError) -> [DiskStep] {
    let quarantine = DirectoryEvidence.FileNames.quarantine
    var steps: [DiskStep] = [.makeDirectory(quarantine)]
    for name in names {
      let copy = try directory.quarantineName("\(name).before-edit-\(edit)")
      steps += [.copy(name, from: 0, to: copy), .sync(copy), .close(copy)]
    }
    return steps + [.syncDirectory(quarantine), .syncDirectory(nil)]
  }
}

extension DiskStep {
  /// The file whose existing contents this step may modify or destroy, if any. For a rename, this
  /// is the destination. A copy yields `nil`, because recovery copies to unused names.
  fileprivate var changedFile: String? {
    switch self {
    case .create(let name, zeros: _), .write(let name, _, at: _, trailingZeros: _),
      .truncate(let name, to: _),
      .remove(let name), .rename(_, let name):
      name
    case .sync, .makeDirectory, .syncDirectory, .copy, .close, .perform: nil
    }
  }
}

extension Diagnosis {
  /// The entries lost by discarding an ambiguous tail (verdict E).
  fileprivate var ambiguousLosses: [Loss] { ambiguousLosses(in: nil) }

  /// Returns the entries lost by discarding an ambiguous tail in `file`, or in any file if `file`
  /// is `nil`.
  func ambiguousLosses(in file: String?) -> [Loss] {
    findings.compactMap { finding in
      guard finding.verdict == .ambiguousTail, file == nil || finding.file == file,
        let first = finding.firstIndex
      else { return nil }
      // An empty range means that the damaged frame contained no entries, so nothing is lost.
      if let last = finding.lastIndex, last < first { return nil }
      return Loss(first: first, last: finding.lastIndex)
    }
  }

  /// The read errors (verdict Y) that prevent a repair regardless of which losses are accepted.
  fileprivate var blockingReadErrors: [Finding] {
    findings.filter { finding in
      guard finding.verdict == .inputOutput else { return false }
      switch finding.evidence {
      // The operator can accept the loss of entries in unreadable frames.
      case .segmentBreak: return false
      case .unlisted:
        // Without a manifest, every segment is unlisted. If the segment could be scanned, the
        // operator can accept the loss of its unreadable frames too.
        let wasScanned = evidence.unlistedFiles.contains {
          $0.file.name == finding.file && $0.scan != nil
        }
        return evidence.manifest != nil || !wasScanned
      default: return true
      }
    }
  }
}
