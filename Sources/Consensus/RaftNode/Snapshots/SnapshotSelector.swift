// SnapshotSelector: which of the snapshots in a directory its node begins with.
//
// What must always hold: one that is damaged is passed over, kept in quarantine/, and said; one of a newer
// program or of another group is refused, and so is a directory of which no snapshot is sound, for nothing
// else says who the members are: then nothing was touched.

package import LogFormat
import LogIO
import LogRecovery
import LogStorage

struct SnapshotSelector {
  /// The newest one that is sound; nil if there is none.
  private(set) var newest: SnapshotFile?
  /// Those before it, which may go.
  private(set) var older: [SnapshotName] = []
  private(set) var damaged: [DamagedSnapshot] = []

  init(group: UID, in directory: any StorageDirectory) throws(LogError) {
    let names: [SnapshotName]
    do throws(StorageError) {
      names = try directory.list().filter(\.isRegular).compactMap { SnapshotName($0.name) }
    } catch {
      throw LogError(error)
    }
    for name in names.sorted(by: >) {
      if newest == nil { try look(at: name, group, directory) } else { older.append(name) }
    }
    if newest == nil, let worst = damaged.first {
      throw LogError(
        .damaged,
        "\(directory.path)/\(worst.name) is damaged (\(worst.reason)), and no other snapshot says who the "
          + "members of the group are. Replace this member")
    }
    try setAside(in: directory)
  }

  private mutating func look(
    at name: SnapshotName, _ group: UID, _ directory: any StorageDirectory
  ) throws(LogError) {
    do {
      let file = try SnapshotFile(name.description, group: group, in: directory)
      guard file.info.name == name else {
        throw FormatError(.inconsistent, "it says that it is \(file.info.name)")
      }
      try file.check()
      newest = file
    } catch let error as FormatError {
      let place = "\(directory.path)/\(name)"
      switch error.code {
      case .unsupported:
        throw LogError(
          .unsupported, "\(place) was written by a newer program (\(error.message)): use that one")
      case .foreign: throw LogError(.foreign, "\(place): \(error.message); move it away")
      default: damaged.append(DamagedSnapshot(name: name, reason: error.message))
      }
    } catch let error as StorageError {
      guard error.isReadFailure else { throw LogError(error) }
      damaged.append(DamagedSnapshot(name: name, reason: "\(error)"))
    } catch {
      preconditionFailure("an error of another kind: \(error)")
    }
  }

  private func setAside(in directory: any StorageDirectory) throws(LogError) {
    guard !damaged.isEmpty else { return }
    let quarantine = DirectoryEvidence.Names.quarantine
    do {
      var steps: [DiskStep] = [.makeDirectory(quarantine)]
      for snapshot in damaged {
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
      preconditionFailure("an error of another kind: \(error)")
    }
  }
}

/// A snapshot that is not what it should be. It is kept in quarantine/.
package struct DamagedSnapshot: Hashable, Sendable {
  package var name: SnapshotName
  package var reason: String
}
