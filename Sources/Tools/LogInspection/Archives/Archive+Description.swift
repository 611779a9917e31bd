package import LogArchive
import LogFormat
import LogRecovery
import RESPKeyspace
package import RaftLogToolSupport
import RaftRuntime

extension ArchiveHistory {
  /// The group with its type, such as `cluster 3f2a...`.
  package var label: String { "\(isCluster ? "cluster" : "log") \(group)" }
}

extension ArchiveChange {
  /// The number of objects and their total size.
  package var summary: String {
    "\(TextFormat.count(count, "object", "objects")), \(TextFormat.bytes(bytes))"
  }
}

extension ArchiveCatalog {
  /// Lines that list the restore points and any gaps.
  package var summary: [String] {
    func text(_ ranges: [ClosedRange<LogIndex>]) -> String {
      ranges.map { $0.count == 1 ? "\($0.lowerBound)" : "\($0.lowerBound)-\($0.upperBound)" }
        .joined(separator: ", ")
    }
    let (points, gaps) = (restorePoints, gaps)
    return ["restore points: \(points.isEmpty ? "none" : text(points))"]
      + (gaps.isEmpty ? [] : ["not restorable: \(text(gaps))"])
  }
}

extension Archive {
  /// Returns whether the history is that of the Redis server.
  ///
  /// An archive does not name its state machine. The newest intact object with a command decides,
  /// or else the newest intact snapshot.
  package func holdsKeyspace(_ catalog: ArchiveCatalog) throws -> Bool {
    guard catalog.history.isCluster else { return false }
    for kind in [ArchiveObject.Kind.entries, .snapshot] {
      for object in catalog.objects.reversed() where object.kind == kind {
        do {
          if let result = try holdsKeyspace(object, in: catalog) { return result }
        } catch let error as ArchiveError where error.object != nil {
          continue
        }
      }
    }
    return false
  }

  private func holdsKeyspace(_ object: ArchiveObject, in catalog: ArchiveCatalog) throws -> Bool? {
    if object.kind == .snapshot {
      let content = try snapshot(object)
      try decoding(object, content.verify)
      guard content.state.remaining > 0 else { return nil }
      return try SnapshotSummary.keyspace(in: content) != nil
    }
    var result: Bool?
    try read(ClosedRange(catalog.indices(of: object)), in: catalog) { entries in
      guard let entry = entries.first(where: { $0.kind == .data }) else { return true }
      switch DecodedPayload(entry.payload, kind: entry.kind) {
      case .requests, .relocation, .sessionReset: result = true
      default: result = false
      }
      return false
    }
    return result
  }
}

extension ExitStatus {
  /// Maps an archive error to its exit status.
  package init(_ code: ArchiveError.Code) {
    switch code {
    case .invalidLocation, .invalidTarget: self = .usage
    case .unreachable: self = .ioError
    case .accessDenied, .foreign, .forked, .unsupported: self = .refused
    case .empty, .notRestorable: self = .noLog
    case .missing, .incomplete: self = .lost
    case .corrupt: self = .corrupt
    }
  }
}
