import ArgumentParser
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import RaftLogToolSupport

/// The `walinspect repair` command.
///
/// The log is modified only with `--apply` and only while the directory lock is held. Entries are
/// discarded only if `--accept-loss` covers them.
struct Repair: InspectCommand {
  static let format = "walinspect.repair/1"
  static let configuration = CommandConfiguration(
    abstract: "Prints a repair plan for a standalone log, and executes it with --apply.",
    discussion: """
      PATH must be a directory. Without --apply, nothing is modified. With --apply, the command \
      locks the directory, saves the affected files in quarantine/, repairs the log and verifies \
      the result.

      If the repair discards entries, you must confirm each range with --accept-loss. Run \
      `walinspect salvage` first to export the entries that are still readable. If the end of a \
      lost range is unknown, pass an open range such as 401-; neither 401 nor 401-500 covers it. \
      If the repair keeps entries that a lost write may have replaced, it needs --accept-stale.

      Discarding an ambiguous tail (verdict E) also requires --accept-loss. However, opening the \
      log for writing discards such a tail without confirmation.
      """)

  @OptionGroup var options: CommonOptions

  @Flag(help: "Execute the repair plan.")
  var apply = false

  @Option(
    parsing: .singleValue,
    help: """
      Entries that the repair may discard: FIRST-LAST, or FIRST- for FIRST and all later entries. \
      Repeat the option for each range.
      """)
  var acceptLoss: [AcceptedLoss] = []

  @Flag(help: "Keep entries that a lost write may have truncated or replaced.")
  var acceptStale = false

  @Option(help: "Whether to keep the entries before or after the damage.")
  var keep = RepairPlan.Keep.before

  func inspect(_ report: Report) throws -> ExitStatus {
    // Inspect before locking. Locking creates a file, and the path may not be a log directory.
    let inspection = try Inspection(options.path, depth: .full, label: "reading")
    guard !inspection.isDetached else {
      throw CommandFailure(
        .usage, "\(options.path) is a single segment; specify its log directory to repair it")
    }
    guard !inspection.isNode else {
      let refused = inspection.diagnosis.findings.filter { $0.verdict.severity == .refused }
      guard refused.isEmpty else { throw LogError(blockedBy: refused, path: options.path) }
      let step = try Assessment(inspection, isDeep: true).nextStep
      throw CommandFailure(
        inspection.isLive ? .locked : .usage,
        "\(options.path) belongs to a cluster node, and this command repairs only standalone logs; "
          + "next step: \(step.advice)" + (step.command.map { " (`\($0)`)" } ?? ""))
    }
    guard apply else {
      if inspection.isLive {
        Output.printDiagnostic(
          "\(options.path): a writer has the log open; stop it before repairing")
      }
      try printPlan(try plan(inspection), to: report)
      return .clean
    }
    // If the log cannot be repaired, fail now, before the lock file is created.
    if !inspection.isLive { _ = try plan(inspection) }
    let lock = try Self.lock(inspection.directory)
    defer { lock.release() }
    // Scan again, because the log may have changed before the lock was acquired.
    let evidence = try collectEvidence(inspection.directory)
    let plan = try plan(Diagnosis(evidence), in: inspection.directory)
    try printPlan(plan, to: report)
    try report.flush()
    guard plan.isAccepted else { throw Self.lossNotAccepted(plan, path: options.path) }
    try execute(plan, in: inspection.directory)
    let verdicts = Diagnosis(evidence).findings.map(\.verdict)
    if verdicts.contains(.ambiguousTail), verdicts.contains(where: \.preventsOpen) {
      // The first plan leaves the tail to a recovery, although its loss has been accepted.
      let diagnosis = Diagnosis(try collectEvidence(inspection.directory))
      try execute(try self.plan(diagnosis, in: inspection.directory), in: inspection.directory)
    }
    return try verify(isApplied: !plan.isNoOp, isVoteLost: verdicts.contains(.voteLost), to: report)
  }

  // MARK: Planning

  private func plan(_ inspection: Inspection) throws -> RepairPlan {
    try plan(inspection.diagnosis, in: inspection.directory)
  }

  private func plan(
    _ diagnosis: Diagnosis, in directory: any StorageDirectory
  ) throws -> RepairPlan {
    var generator = SystemRandomNumberGenerator()
    let plan = try RepairPlan.make(
      for: diagnosis, in: directory, accepting: acceptLoss.map(\.loss), acceptsStale: acceptStale,
      keep: keep,
      using: &generator)
    if plan.isNoOp, !diagnosis.evidence.isLive, let refusal = Self.refusal(of: directory) {
      throw CommandFailure(
        ExitStatus(refusal: refusal), "this command cannot repair the log: \(refusal)")
    }
    return plan
  }

  private func collectEvidence(_ directory: any StorageDirectory) throws -> DirectoryEvidence {
    let progress = ProgressLine("reading")
    return try DirectoryEvidence.collect(
      directory, depth: .full, progress: { done, total in progress.show(done, of: total) })
  }

  private static func lock(_ directory: any StorageDirectory) throws -> any DirectoryLock {
    do {
      return try POSIXDirectory(path: directory.path).lockOutWriters()
    } catch {
      guard error.isLocked else { throw error }
      throw CommandFailure(
        .locked,
        "\(directory.path) is locked by another process; stop that process and retry")
    }
  }

  /// Returns the error for a plan whose losses `--accept-loss` does not cover.
  private static func lossNotAccepted(_ plan: RepairPlan, path: String) -> CommandFailure {
    let effects =
      (plan.losses.isEmpty ? [] : ["discard \(describe(plan.losses))"])
      + (plan.stale.isEmpty ? [] : ["keep a possibly stale version of \(describe(plan.stale))"])
    return CommandFailure(
      .corrupt,
      "\(path): nothing was changed because the repair would \(effects.joined(separator: " and ")); "
        + "run `walinspect salvage` to save the readable entries, then retry with "
        + acceptLossArguments(plan))
  }

  /// Returns the arguments that accept exactly the plan's losses and its stale entries.
  private static func acceptLossArguments(_ plan: RepairPlan) -> String {
    let losses = plan.losses.map { "--accept-loss \($0.argumentValue)" }
    return (losses + (plan.stale.isEmpty ? [] : ["--accept-stale"])).joined(separator: " ")
  }

  // MARK: Output

  private func printPlan(_ plan: RepairPlan, to report: Report) throws {
    try report.add("plan") { json in
      json.field("path", options.path)
      json.field("isEmpty", plan.isNoOp)
      json.field("isAccepted", plan.isAccepted)
      json.strings("reasons", plan.reasons)
      json.strings("notes", plan.notes)
      json.objects("losses", plan.losses) { $0.indices($1.first, $1.last) }
      json.objects("stale", plan.stale) { $0.indices($1.first, $1.last) }
      json.objects("choices", plan.choices) { json, choice in
        json.field("keep", choice.keep.rawValue)
        json.objects("losses", choice.losses) { $0.indices($1.first, $1.last) }
      }
      json.objects("steps", plan.steps) { json, step in
        json.field("step", step.operationName)
        json.field("description", step.summary)
      }
    } text: {
      plan.isNoOp ? ["nothing to repair"] : text(plan)
    }
  }

  private func text(_ plan: RepairPlan) -> [String] {
    var lines = plan.reasons.map { "reason: " + TextFormat.escaped($0) }
    lines += plan.losses.map { Terminal.output.styled("data loss: \($0)", .bad) }
    lines += plan.stale.map {
      Terminal.output.styled("data loss: any newer version of \($0); the old one is kept", .bad)
    }
    lines += plan.notes.map { "note: " + TextFormat.escaped($0) }
    if !plan.choices.isEmpty {
      let choices = plan.choices.map {
        "--keep \($0.keep.rawValue) discards \(Self.describe($0.losses))"
      }
      lines.append("options: " + choices.joined(separator: "; "))
    }
    for (i, step) in plan.steps.enumerated() {
      lines.append("\(i + 1)".leftPadded(4) + ". " + TextFormat.escaped(step.summary))
    }
    if !plan.isAccepted {
      lines.append("to accept this data loss, rerun with \(Self.acceptLossArguments(plan))")
    } else if !apply {
      lines.append("nothing was changed; rerun with --apply to execute this plan")
    }
    return lines
  }

  private static func describe(_ losses: [Loss]) -> String {
    losses.isEmpty ? "nothing" : losses.map(\.description).joined(separator: ", ")
  }

  // MARK: Execution

  private func execute(_ plan: RepairPlan, in directory: any StorageDirectory) throws {
    try ReadLedger.current?.requireConsistency()
    // The backups of a repair that fails would take the space that recovery needs.
    var needed = 0
    for step in plan.steps {
      switch step {
      case .copy(let name, let offset, _):
        needed += ((try? directory.open(name, .read).size()) ?? offset) - offset
      case .create(_, let zeros): needed += zeros
      default: break
      }
    }
    if case let free = directory.freeBytes, free < needed {
      throw CommandFailure(
        .diskFull,
        "the repair needs \(needed) bytes, and \(free) are free; add space, or repair a copy of "
          + "the directory on another disk")
    }
    let progress = ProgressLine("repairing")
    var executor = DiskExecutor(directory: directory)
    for (i, step) in plan.steps.enumerated() {
      progress.show(i, of: plan.steps.count)
      do {
        try executor.run(step)
      } catch {
        throw CommandFailure(
          .ioError,
          "step \(i + 1) of \(plan.steps.count) failed: \(error); files saved so far are in "
            + "quarantine/, and it is safe to run the repair again")
      }
    }
  }

  /// Verifies the log as `verify` does, prints the result and returns the exit status.
  private func verify(isApplied: Bool, isVoteLost: Bool, to report: Report) throws -> ExitStatus {
    let assessment = try Assessment(options.path, depth: .full, label: "verifying")
    let (status, findings) = (assessment.status, assessment.findings)
    if isApplied {
      try report.add("result") { json in
        json.field("isApplied", true)
        json.field("path", options.path)
        json.field("verdict", status.label)
        json.field("findings", findings.count)
        json.field("opens", assessment.opens)
      } text: {
        findings.map { TextFormat.escaped("\($0)") }
          + ["repair applied; verdict: \(status.label)"]
          + (status == .recoverable
            ? ["the next open finishes the repair; no action is needed"] : [])
      }
    }
    if let refusal = assessment.refusal {
      throw CommandFailure(
        max(status, ExitStatus(refusal: refusal)), "the log still refuses to open: \(refusal)")
    }
    if isVoteLost { try report.addText(Self.lostVoteNotice(assessment.inspection.diagnosis)) }
    // The next recovery resolves recoverable findings, and no repair can restore a vote.
    let remaining = findings.first { $0.verdict != .voteLost && $0.severity > .recoverable }
    guard let remaining else { return .clean }
    throw CommandFailure(
      status, "this command cannot repair \(remaining); \(assessment.nextStep.advice)")
  }

  private static func refusal(of directory: any StorageDirectory) -> LogError? {
    do {
      _ = try StandaloneSnapshots.select(for: LogOpener.dryRun(directory).opened, in: directory)
      return nil
    } catch {
      return error
    }
  }

  /// Tells the operator that the repair did not restore the lost vote.
  private static func lostVoteNotice(_ diagnosis: Diagnosis) -> [String] {
    if diagnosis.findings.contains(where: { $0.verdict == .voteLost }) {
      return ["the vote is still lost; the next open will continue without it"]
    }
    guard let term = diagnosis.evidence.newestVote?.state.term else { return [] }
    return ["the lost vote cannot be restored; the log continues in term \(term) with no vote"]
  }
}

extension RepairPlan.Keep: ExpressibleByArgument {}
