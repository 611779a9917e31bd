package import LogFormat
package import LogIO
package import LogRecovery

/// Selects the newest valid snapshot in a directory, without modifying the directory.
///
/// Corrupt snapshots are skipped. Selection fails if it encounters a snapshot in a newer format or
/// from another cluster.
package struct SnapshotSelector<File: Sendable>: Sendable {
  /// The newest valid snapshot, or `nil` if the directory has no snapshots.
  package private(set) var newest: File?
  /// The snapshots before `newest`, which have not been verified.
  package private(set) var older: [SnapshotName] = []
  package private(set) var corrupt: [CorruptSnapshot] = []

  /// One finding for each corrupt snapshot.
  package var findings: [Finding] {
    corrupt.map {
      Finding(deciding: .snapshot(isMissing: false), file: $0.name.description, detail: $0.reason)
    }
  }

  /// Selects a snapshot. `decode` interprets a file, and throws `FormatError` to reject it.
  package init(
    group: UID, in directory: any StorageDirectory, decode: (SnapshotContent) throws -> File
  ) throws(LogError) {
    let files = try LogError.wrapping { try directory.list() }
    let names = files.filter(\.isRegular).compactMap { SnapshotName($0.name) }
    for name in names.sorted(by: >) {
      if newest == nil {
        try selectIfValid(name, group, directory, decode)
      } else {
        older.append(name)
      }
    }
  }

  private mutating func selectIfValid(
    _ name: SnapshotName, _ group: UID, _ directory: any StorageDirectory,
    _ decode: (SnapshotContent) throws -> File
  ) throws(LogError) {
    do {
      let content = try SnapshotContent(name.description, group: group, in: directory)
      let file = try decode(content)
      guard content.header.name == name else {
        throw FormatError(.inconsistent, "the header identifies the file as \(content.header.name)")
      }
      try content.verify()
      newest = file
    } catch let error as FormatError {
      let path = "\(directory.path)/\(name)"
      switch error.code {
      case .unsupported:
        throw LogError(
          .unsupported,
          "\(path): \(error.message)")
      case .foreign:
        throw LogError(.foreign, "\(path): \(error.message); move it out of the data directory")
      default: corrupt.append(CorruptSnapshot(name: name, reason: error.message))
      }
    } catch let error as StorageError {
      guard error.isReadFailure else { throw LogError(error) }
      corrupt.append(CorruptSnapshot(name: name, reason: "\(error)"))
    } catch {
      preconditionFailure("unexpected error type: \(error)")
    }
  }

  package func quarantineCorruptSnapshots(in directory: any StorageDirectory) throws(LogError) {
    guard !corrupt.isEmpty else { return }
    let quarantine = DirectoryEvidence.FileNames.quarantine
    do {
      var steps: [DiskStep] = [.makeDirectory(quarantine)]
      for snapshot in corrupt {
        let name = snapshot.name.description
        steps.append(.rename(name, to: try directory.quarantineName(name)))
      }
      var executor = DiskExecutor(directory: directory)
      try executor.run(steps + [.syncDirectory(quarantine), .syncDirectory(nil)])
    } catch {
      throw LogError(wrapping: error)
    }
  }
}

/// A snapshot that failed verification at startup and was moved to `quarantine/`.
package struct CorruptSnapshot: Hashable, Sendable {
  package var name: SnapshotName
  package var reason: String
}
