import LogIO
import LogRecovery
import RaftLogToolSupport

/// The `ls` and `verify` commands for the directory of a host of many groups.
struct HostInspection {
  let isLive: Bool
  private let path: String
  /// The data directories. That of the directory group is listed even if it is missing.
  private let names: [String]

  /// Returns `nil` unless the path is a host's directory.
  init?(_ options: CommonOptions) throws {
    guard let directory = try? CommandEnvironment.directory(options.path),
      let files = try? directory.list(),
      files.contains(where: { $0.name == POSIXDirectory.hostFileName })
    else { return nil }
    (path, isLive) = (options.path, try directory.isLocked())
    names =
      ["directory"]
      + files.map(\.name).filter {
        let parts = $0.split(separator: "@")
        return parts.count == 2 && UInt64(parts[1], radix: 16) != nil
      }
  }

  /// Prints a line for each group, or only for those that are not clean, and a total.
  ///
  /// - Returns: The most severe status and the number of findings.
  func summarize(depth: ScanDepth, listsAll: Bool, to report: Report) throws -> (
    ExitStatus, findings: Int
  ) {
    let progress = ProgressLine(listsAll ? "reading" : "verifying")
    let width = names.map(\.count).max()! + 2
    var (worst, findings, total) = (ExitStatus.clean, 0, 0)
    if listsAll {
      try report.addText([
        Terminal.output.styled("GROUP".padded(width) + "     BYTES  STATE", .heading)
      ])
    }
    for (done, name) in names.enumerated() {
      progress.show(done, of: names.count)
      let (status, details) = assess(name, depth: depth)
      let files = try? CommandEnvironment.directory("\(path)/\(name)").list()
      // A running host may have deleted the group since the listing.
      if files == nil, isLive, done > 0, status == .lost { continue }
      let bytes = files?.reduce(0) { $0 + $1.size } ?? 0
      (worst, findings, total) = (max(worst, status), findings + details.count, total + bytes)
      guard listsAll || status != .clean else { continue }
      progress.clear()
      try report.add("group") { json in
        json.field("file", name)
        json.field("bytes", bytes)
        json.field("verdict", status.label)
        json.field("detail", details.first)
      } text: {
        let columns =
          TextFormat.escaped(name).padded(width) + TextFormat.bytes(bytes).leftPadded(10)
        return ["\(columns)  \(Terminal.output.styled(status.label, status.tone))"]
          + (listsAll ? [] : details.map { "  " + TextFormat.escaped($0) })
      }
    }
    progress.clear()
    try report.addText([
      "\(TextFormat.count(names.count - 1, "group", "groups")) in \(TextFormat.bytes(total)); for details, pass the directory of a group"
    ])
    return (worst, findings)
  }

  /// Throws if the host could not start its groups, whatever the state of their logs.
  private func checkHostFiles() throws {
    let name = POSIXDirectory.hostFileName
    let text = try CommandEnvironment.directory(path).open(name, .read).read(100, at: 0).text
    guard let id = UInt64(text.drop { !$0.isNumber }.prefix(while: \.isNumber)),
      text == POSIXDirectory.hostFileContents(id: id)
    else {
      throw CommandFailure(.corrupt, "\(path)/\(name) is corrupt, or is from a newer version")
    }
    // A host creates a group only after it has joined the others.
    if names.count > 1, let files = try? CommandEnvironment.directory("\(path)/\(names[0])").list(),
      !files.contains(where: { ManifestHeader.names.contains($0.name) })
    {
      throw CommandFailure(
        .lost, "the log in \(path)/\(names[0]), which lists the groups, is missing")
    }
  }

  private func assess(_ name: String, depth: ScanDepth) -> (ExitStatus, [String]) {
    do {
      if name == names[0] { try checkHostFiles() }
      let assessment = try Assessment("\(path)/\(name)", depth: depth, label: name)
      return (assessment.status, assessment.findings.map { "\($0)" })
    } catch {
      let failure = CommandFailure(error)
      return (failure.status == .noLog ? .lost : failure.status, [failure.message])
    }
  }
}
