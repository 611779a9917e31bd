package import LogFormat
package import LogIO
package import LogStorage
package import Raft

/// Verifies files, other than segments, that the next start of a node depends on.
package enum FileScrub: Sendable {
  case metadata(MetadataScrub)
  case newestSnapshot(SnapshotInfo, group: UID)
  case fallbackSnapshot(SnapshotName, group: UID)

  /// A file that failed verification.
  package struct Fault: Sendable {
    package let file: String
    let detail: String
    var isMissing = false
  }

  /// The lane on which to run the scrub, so that it cannot overlap a write to its files.
  package var lane: NodeLane {
    guard case .metadata(let scrub) = self else { return .capture }
    return scrub.file.lane == .writer ? .writer : .background
  }

  package var files: [String] {
    switch self {
    case .metadata(let scrub): scrub.file.names
    case .newestSnapshot(let info, _): [info.name.description]
    case .fallbackSnapshot(let name, _): [name.description]
    }
  }

  /// Opens each file by name and reads it from the device. Fails only after a transient error.
  package func run(in directory: any StorageDirectory) -> Result<[Fault], StorageError> {
    var faults: [Fault] = []
    for file in files {
      do {
        if let detail = try fault(of: file, in: directory) {
          faults.append(Fault(file: file, detail: detail))
        }
      } catch let error as StorageError where !error.isFileSpecific {
        return .failure(error)
      } catch let error as StorageError where error.isNotFound {
        faults.append(Fault(file: file, detail: "file is missing", isMissing: true))
      } catch {
        faults.append(Fault(file: file, detail: LogError(wrapping: error).message))
      }
    }
    return .success(faults)
  }

  private func fault(of file: String, in directory: any StorageDirectory) throws -> String? {
    switch self {
    case .metadata(let scrub): return try scrub.fault(of: file, in: directory)
    case .newestSnapshot(let info, let group):
      let found = try SnapshotFile.verifyOnDevice(file, group: group, in: directory)
      return info.describes(found) ? nil : "the file contains another snapshot"
    case .fallbackSnapshot(let name, let group):
      let found = try SnapshotFile.verifyOnDevice(file, group: group, in: directory).name
      return found == name ? nil : "the header identifies the file as \(found)"
    }
  }
}
