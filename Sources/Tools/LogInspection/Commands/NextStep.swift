import LogRecovery
import RaftLogToolSupport
import RaftNode

/// What the operator should do about a directory.
struct NextStep {
  let advice: String
  /// The command that `advice` introduces, if any.
  let command: String?

  fileprivate init(_ advice: String, command: String? = nil) {
    self.advice = advice
    self.command = command
  }
}

extension Assessment {
  var nextStep: NextStep {
    guard inspection.isDetached else {
      return accessStep ?? (inspection.isNode ? nodeStep : standaloneStep)
    }
    return status <= .recoverable
      ? NextStep("none")
      : NextStep("save the readable entries", command: "walinspect salvage \(path) --to FILE")
  }

  /// The inspected path as a shell word.
  private var path: String {
    let path = inspection.path
    if path.allSatisfy({ $0.isLetter || $0.isNumber || "/._-".contains($0) }) { return path }
    return "'" + path.map { $0 == "'" ? "'\"'\"'" : "\($0)" }.joined() + "'"
  }

  /// The step for files that this program cannot or must not use. No repair can resolve those.
  private var accessStep: NextStep? {
    let verdicts = findings.filter(preventsOpen).map(\.verdict)
    let code = unexplainedRefusal?.code
    let advice: String
    if verdicts.contains(.unsupported) || code == .unsupported {
      return NextStep("use the version of raftlog that wrote these files")
    } else if verdicts.contains(.inputOutput) || code == .storage {
      advice = "correct the type and permissions of the files, or copy them to a healthy device"
    } else if verdicts.contains(.foreign) || code == .foreign || code == .notALogDirectory {
      advice = "move the files that do not belong to this log out of the directory"
    } else {
      return nil
    }
    return NextStep(advice + ", then check again", command: "walinspect explain \(path)")
  }

  private var nodeStep: NextStep {
    let isDamaged = status > .recoverable
    let lastResort = "if no member has an intact copy, see `raftlog recover-quorum`"
    if inspection.isLive {
      return isDamaged
        ? NextStep(
          "keep the node running and scrub it (\(lastResort))",
          command: "raftlog scrub --at CLIENT_ADDRESS")
        : NextStep("none")
    }
    if opens {
      let needsPeers = (isDamaged || recovery?.lossRecord != nil) && !isOnlyMember
      return NextStep(
        "start the node" + (needsPeers ? "; it repairs itself from its peers; \(lastResort)" : ""))
    }
    if isOnlyMember {
      let advice =
        "the cluster has no other voter, so put back the original files if they still exist "
        + "(not older copies), or "
      guard recovery?.log.isSnapshotMissing != true else {
        return NextStep(advice + "restore a backup")
      }
      return NextStep(
        advice + "continue with the remaining data; a learner may have more of it",
        command: "raftlog recover-quorum --data \(path)")
    }
    let remedy =
      "start a node with a new ID, an empty directory and --join, and replace this member"
    let bootstrap =
      "if no node has completed the bootstrap, delete all data directories; otherwise "
    return NextStep(
      inspection.isBootstrapping ? bootstrap + remedy : remedy,
      command: "raftlog members replace OLD_ID NEW_ID=PEER_ADDRESS --at CLIENT_ADDRESS")
  }

  private var standaloneStep: NextStep {
    // A repair does not change snapshots.
    let logFindings = findings.filter {
      if case .snapshot = $0.evidence { false } else { true }
    }
    let needsRepair = logFindings.contains {
      $0.verdict.preventsOpen || $0.verdict == .ambiguousTail || $0.verdict == .badFooter
    }
    if needsRepair {
      return NextStep(
        (inspection.isLive ? "stop the writer and " : "") + "review the repair plan",
        command: "walinspect repair \(path)")
    }
    if !opens, inspection.evidence.hasSnapshot {
      return NextStep(
        "put back the original snapshot, or move all snapshot files away to open the remaining "
          + "entries")
    }
    guard opens else {
      return NextStep("save the readable entries", command: "walinspect salvage \(path) --to FILE")
    }
    if status == .ioError { return NextStep("copy the directory to a healthy device") }
    if findings.isEmpty { return NextStep("none") }
    if findings.contains(where: { $0.verdict == .snapshotLost }) {
      return NextStep("put back the snapshot file, or have the application save a new snapshot")
    }
    if logFindings.isEmpty { return NextStep("restart the application and save a new snapshot") }
    return inspection.isLive
      ? NextStep("restart the writer, which runs recovery")
      : NextStep(
        "open the log, which runs recovery", command: "raftlog append --data \(path) < /dev/null")
  }
}
