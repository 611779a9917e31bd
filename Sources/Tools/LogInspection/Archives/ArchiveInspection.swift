import LogArchive
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

/// The `ls` and `verify` commands for an archive.
struct ArchiveInspection {
  let archive: Archive
  private let asJSON: Bool

  /// Returns `nil` unless the path is a URL, or a directory that contains a history.
  init?(_ options: CommonOptions) throws {
    let files = (try? CommandEnvironment.directory(options.path).list()) ?? []
    guard
      files.isEmpty && options.path.contains("://")
        || files.contains(where: { $0.kind == .directory && ArchiveHistory($0.name) != nil })
          && !files.contains(where: { ManifestHeader.names.contains($0.name) })
    else { return nil }
    (archive, asJSON) = (try Archive(url: options.path), options.json)
  }

  private func catalogs() throws -> [ArchiveCatalog] {
    let catalogs = try archive.catalogs()
    // `catalog()` throws the error for an empty archive.
    return catalogs.isEmpty ? [try archive.catalog()] : catalogs
  }

  func list(format: String, to output: inout Output) throws {
    for catalog in try catalogs() {
      if !asJSON {
        try output.line(Terminal.output.styled(catalog.history.label, .heading))
        try output.line(Self.row("KIND", "INDEX", "TERM", "SIZE", "ARCHIVED"))
      }
      for object in catalog.objects {
        guard !asJSON else {
          try output.line(Self.json(object, format: format))
          continue
        }
        let first = object.kind == .entries ? "\(object.indices.lowerBound)-" : ""
        let retained =
          object.kind == .entries || object.indices.isEmpty
          ? "" : "  retains \(RangeFormat.entries(ClosedRange(object.indices)))"
        try output.line(
          Self.row(
            "\(object.kind)", "\(first)\(object.last.index)", "\(object.last.term)",
            TextFormat.bytes(object.size), Archive.format(time: object.time) + retained))
      }
      try printSummary(of: catalog, format: format, to: &output)
    }
  }

  /// Reads every object, and prints the damaged ones and the restore points that remain.
  ///
  /// - Returns: The exit status and the number of findings.
  func verify(format: String, to output: inout Output) throws -> (ExitStatus, findings: Int) {
    let catalogs = try catalogs()
    let progress = ProgressLine("verifying")
    let total = catalogs.flatMap(\.objects).reduce(0) { $0 + $1.size }
    var (status, findings, done) = (ExitStatus.clean, 0, 0)
    func report(_ severity: ExitStatus, _ message: String, _ object: ArchiveObject?) throws {
      (status, findings) = (max(status, severity), findings + 1)
      guard asJSON else { return try output.line(TextFormat.escaped(message)) }
      var json = JSONWriter(format: format)
      json.field("type", "archiveFinding")
      json.field("file", object?.name)
      json.field("detail", message)
      try output.line(json)
    }
    for var catalog in catalogs {
      if catalog.base(for: catalog.lastIndex) == nil {
        let problem = catalog.obstacle(to: catalog.lastIndex).reason
        try report(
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
          if error.code != .missing { try report(ExitStatus(error.code), error.message, object) }
        }
        done += object.size
        progress.show(done, of: total)
      }
      catalog.remove(damaged)
      if !asJSON { try output.line("\(catalog.history.label): \(catalog.objects.summary) intact") }
      try printSummary(of: catalog, format: format, to: &output)
    }
    return (status, findings)
  }

  private func printSummary(of catalog: ArchiveCatalog, format: String, to output: inout Output)
    throws
  {
    guard asJSON else {
      for line in catalog.summary { try output.line(line) }
      return
    }
    var json = JSONWriter(format: format)
    json.field("type", "history")
    json.field("history", catalog.history.description)
    for (name, ranges) in [("restorePoints", catalog.restorePoints), ("gaps", catalog.gaps)] {
      json.objects(name, ranges) { json, range in
        json.field("firstIndex", range.lowerBound)
        json.field("lastIndex", range.upperBound)
      }
    }
    try output.line(json)
  }

  private static func row(
    _ kind: String, _ index: String, _ term: String, _ size: String, _ time: String
  ) -> String {
    "\(kind.padded(8))  \(index.padded(21))  \(term.leftPadded(4))  \(size.leftPadded(9))  \(time)"
  }

  private static func json(_ object: ArchiveObject, format: String) -> JSONWriter {
    var json = JSONWriter(format: format)
    json.field("type", "object")
    json.field("file", object.name)
    json.field("kind", object.kind.rawValue)
    json.field("firstIndex", object.indices.lowerBound)
    json.field("lastIndex", object.last.index)
    json.field("term", object.last.term)
    json.field("bytes", object.size)
    json.field("timeMilliseconds", object.time)
    return json
  }
}
