import LogArchive
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

/// The `ls` and `verify` commands for an archive.
struct ArchiveInspection {
  let archive: Archive

  /// Returns `nil` unless the path is a URL, or a directory that contains a history.
  init?(_ options: CommonOptions) throws {
    let files = (try? CommandEnvironment.directory(options.path).list()) ?? []
    let history = files.first { !$0.isRegular && ArchiveHistory.isDirectory($0.name) }
    guard history != nil || files.isEmpty && options.path.contains("://") else { return nil }
    if let history, files.contains(where: { DirectoryArchiveStore.signsOfData.contains($0.name) }) {
      throw ArchiveError(
        .invalidLocation,
        "\(options.path) contains both a log and an archive; move \(history.name) and any other "
          + "history to a directory of their own")
    }
    archive = try Archive(url: options.path)
  }

  private func catalogs() throws -> [ArchiveCatalog] {
    let catalogs = try archive.catalogs()
    // `catalog()` throws the error for an empty archive.
    return catalogs.isEmpty ? [try archive.catalog()] : catalogs
  }

  func list(to report: Report) throws {
    for catalog in try catalogs() {
      try report.addText([
        Terminal.output.styled(Self.title(of: catalog), .heading),
        Self.row("KIND", "INDEX", "TERM", "SIZE", "TIME"),
      ])
      for object in catalog.objects { try print(object, to: report) }
      try printSummary(of: catalog, to: report)
    }
  }

  /// Reads every object, and prints the damaged ones and the restore points that remain.
  ///
  /// - Returns: The exit status and the number of findings.
  func verify(_ history: ArchiveHistory?, to report: Report) throws -> (ExitStatus, findings: Int) {
    var (status, findings, done) = (ExitStatus.clean, 0, 0)
    func add(_ error: ArchiveError) throws {
      (status, findings) = (max(status, ExitStatus(error.code)), findings + 1)
      try report.add("archiveFinding") { json in
        json.field("file", error.object?.name)
        json.field("detail", error.message)
      } text: {
        [TextFormat.escaped(error.message)]
      }
    }
    var catalogs = try catalogs()
    do throws(ArchiveError) {
      catalogs = [try archive.select(history, from: catalogs)]
    } catch {
      guard history == nil else { throw error }
      try add(error)
      catalogs.removeAll(where: \.isAbandoned)
    }
    let progress = ProgressLine("verifying")
    let total = catalogs.reduce(0) { $1.objects.reduce($0) { $0 + $1.size } }
    for var catalog in catalogs {
      let errors = try archive.verify(&catalog) { bytes in
        done += bytes
        progress.show(done, of: total)
      }
      progress.clear()
      for error in errors { try add(error) }
      let intact = catalog.objects.reduce(into: ArchiveChange()) { $0.add($1) }
      try report.addText(["\(Self.title(of: catalog)): \(intact.summary) intact"])
      try printSummary(of: catalog, to: report)
    }
    return (status, findings)
  }

  private static func title(of catalog: ArchiveCatalog) -> String {
    "\(catalog.history)\(catalog.isAbandoned ? " (abandoned)" : "")"
  }

  private func printSummary(of catalog: ArchiveCatalog, to report: Report) throws {
    try report.add("history") { json in
      json.field("history", catalog.history.description)
      json.field("abandoned", catalog.isAbandoned)
      for (name, ranges) in [("restorePoints", catalog.restorePoints), ("gaps", catalog.gaps)] {
        json.objects(name, ranges) { $0.indices($1.lowerBound, $1.upperBound) }
      }
    } text: {
      catalog.summary
    }
  }

  private func print(_ object: ArchiveObject, to report: Report) throws {
    try report.add("object") { json in
      json.field("file", object.name)
      json.field("kind", object.kind.rawValue)
      json.indices(object.indices.lowerBound, object.last.index)
      json.field("term", object.last.term)
      json.field("bytes", object.size)
      json.field("timeMilliseconds", object.times.upperBound.milliseconds)
    } text: {
      let first = object.kind == .entries ? "\(object.indices.lowerBound)-" : ""
      let retained =
        object.kind == .entries || object.indices.isEmpty
        ? "" : "  retains \(RangeFormat.entries(ClosedRange(object.indices)))"
      let row = Self.row(
        "\(object.kind)", "\(first)\(object.last.index)", "\(object.last.term)",
        TextFormat.bytes(object.size),
        object.times.upperBound == .epoch ? "-" : "\(object.times.upperBound)")
      return [row + retained]
    }
  }

  private static func row(
    _ kind: String, _ index: String, _ term: String, _ size: String, _ time: String
  ) -> String {
    "\(kind.padded(8))  \(index.padded(21))  \(term.leftPadded(4))  \(size.leftPadded(9))  \(time)"
  }
}
