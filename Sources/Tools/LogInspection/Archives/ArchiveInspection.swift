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
    guard
      files.isEmpty && options.path.contains("://")
        || files.contains(where: { $0.kind == .directory && ArchiveHistory($0.name) != nil })
          && !files.contains(where: { ManifestHeader.names.contains($0.name) })
    else { return nil }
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
        Terminal.output.styled(catalog.history.label, .heading),
        Self.row("KIND", "INDEX", "TERM", "SIZE", "ARCHIVED"),
      ])
      for object in catalog.objects { try print(object, to: report) }
      try printSummary(of: catalog, to: report)
    }
  }

  /// Reads every object, and prints the damaged ones and the restore points that remain.
  ///
  /// - Returns: The exit status and the number of findings.
  func verify(to report: Report) throws -> (ExitStatus, findings: Int) {
    let catalogs = try catalogs()
    let progress = ProgressLine("verifying")
    let total = catalogs.flatMap(\.objects).reduce(0) { $0 + $1.size }
    var (status, findings, done) = (ExitStatus.clean, 0, 0)
    func add(_ severity: ExitStatus, _ message: String, _ object: ArchiveObject?) throws {
      (status, findings) = (max(status, severity), findings + 1)
      try report.add("archiveFinding") { json in
        json.field("file", object?.name)
        json.field("detail", message)
      } text: {
        [TextFormat.escaped(message)]
      }
    }
    for var catalog in catalogs {
      if catalog.base(for: catalog.lastIndex) == nil {
        let problem = catalog.obstacle(to: catalog.lastIndex).reason
        try add(
          .lost,
          "\(catalog.history.label): index \(catalog.lastIndex) cannot be restored: \(problem)", nil
        )
      }
      var damaged: Set<ArchiveObject> = []
      for object in catalog.objects {
        do throws(ArchiveError) {
          try archive.verify(object)
        } catch {
          guard error.object != nil || error.code == .unsupported else { throw error }
          damaged.insert(object)
          // An object that was listed and no longer exists has been pruned.
          if error.code != .missing { try add(ExitStatus(error.code), error.message, object) }
        }
        done += object.size
        progress.show(done, of: total)
      }
      catalog.remove(damaged)
      try report.addText(["\(catalog.history.label): \(catalog.objects.summary) intact"])
      try printSummary(of: catalog, to: report)
    }
    return (status, findings)
  }

  private func printSummary(of catalog: ArchiveCatalog, to report: Report) throws {
    try report.add("history") { json in
      json.field("history", catalog.history.description)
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
      json.field("timeMilliseconds", object.time)
    } text: {
      let first = object.kind == .entries ? "\(object.indices.lowerBound)-" : ""
      let retained =
        object.kind == .entries || object.indices.isEmpty
        ? "" : "  retains \(RangeFormat.entries(ClosedRange(object.indices)))"
      let row = Self.row(
        "\(object.kind)", "\(first)\(object.last.index)", "\(object.last.term)",
        TextFormat.bytes(object.size), LogTime(milliseconds: object.time).description)
      return [row + retained]
    }
  }

  private static func row(
    _ kind: String, _ index: String, _ term: String, _ size: String, _ time: String
  ) -> String {
    "\(kind.padded(8))  \(index.padded(21))  \(term.leftPadded(4))  \(size.leftPadded(9))  \(time)"
  }
}
