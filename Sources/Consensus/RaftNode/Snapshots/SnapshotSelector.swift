package import LogFormat
import LogIO
import LogRecovery
import LogStorage

/// Selects the newest valid snapshot in a directory, without modifying the directory.
///
/// Corrupt snapshots are skipped. Selection fails if it encounters a snapshot in a newer format or
/// from another cluster.
struct SnapshotSelector {
  /// The newest valid snapshot, or `nil` if the directory has no snapshots.
  private(set) var newest: SnapshotFile?
  /// The snapshots before `newest`, which have not been verified.
  private(set) var older: [SnapshotName] = []
  private(set) var corrupt: [CorruptSnapshot] = []

  init(group: UID, in directory: any StorageDirectory) throws(LogError) {
    let names: [SnapshotName]
    do throws(StorageError) {
      names = try directory.list().filter(\.isRegular).compactMap { SnapshotName($0.name) }
    } catch {
      throw LogError(error)
    }
    for name in names.sorted(by: >) {
      if newest == nil { try selectIfValid(name, group, directory) } else { older.append(name) }
    }

  }

  private mutating func selectIfValid(
    _ name: SnapshotName, _ group: UID, _ directory: any StorageDirectory
  ) throws(LogError) {
    do {
      let file = try SnapshotFile(name.description, group: group, in: directory)
      guard file.info.name == name else {
        throw FormatError(.inconsistent, "the header identifies the file as \(file.info.name)")
      }
      try file.verify()
      newest = file
    } catch let error as FormatError {
      let path = "\(directory.path)/\(name)"
      switch error.code {
      case .unsupported:
        throw LogError(
          .unsupported,
          "\(path) was written by a newer version (\(error.message)); upgrade to open it")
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

  func quarantineCorruptSnapshots(in directory: any StorageDirectory) throws(LogError) {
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
    } catch let error as RecoveryError {
      throw LogError(error)
    } catch let error as StorageError {
      throw LogError(error)
    } catch {
      preconditionFailure("unexpected error type: \(error)")
    }
  }
}

/// A snapshot that failed verification at startup and was moved to `quarantine/`.
package struct CorruptSnapshot: Hashable, Sendable {
  package var name: SnapshotName
  package var reason: String
}
