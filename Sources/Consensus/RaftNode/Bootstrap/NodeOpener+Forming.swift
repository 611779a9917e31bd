// How a directory becomes that of a member: from nothing, over `forming`, to its first snapshot.
//
// What must always hold: `forming` is there before the log is begun, and a founder's until its first snapshot is
// durable; so a crash in between leaves a directory that goes on from there, and never a log that
// belongs to nobody.

package import LogFormat
package import LogIO
import LogRecovery
package import LogStorage
package import Raft

/// Whose directory it is.
package enum BootstrapState: Hashable, Sendable {
  /// A member's of this group.
  case member(of: UID)
  /// A node's that is forming a group.
  case forming(BootstrapFile)
}

extension NodeOpener {
  /// Looks whose a directory is; an empty one gets a name of its own, which is durable when this returns.
  ///
  /// - Throws: `LogError`: `foreign` for a log that belongs to no group, and what `LogOpener.open` throws
  ///   for one that does not open.
  package static func belonging(
    of directory: any StorageDirectory, using random: inout some RandomNumberGenerator
  ) throws(LogError) -> BootstrapState {
    do {
      let evidence = try DirectoryEvidence.gather(directory)
      if let file = try BootstrapFile.read(in: directory) {
        guard evidence.hasSnapshot, let state = evidence.manifest?.state else {
          // Whoever wrote it may have been killed before it was durable, and others are about to count on it.
          try file.write(in: directory)
          return .forming(file)
        }
        // The same holds for the snapshot's name.
        try directory.sync(nil)
        try BootstrapFile.remove(in: directory)
        return .member(of: state.group)
      }
      if let group = evidence.manifest?.state.group {
        guard evidence.isClusterMember else { throw notOfMember(directory) }
        return .member(of: group)
      }
      let diagnosis = Diagnosis(evidence)
      guard diagnosis.isUninitialized else {
        throw RecoveryError(refusing: diagnosis.refusals, path: directory.path)
      }
      if let stranger = evidence.strangers.first {
        throw LogError(
          .notALogDirectory,
          "\(directory.path) holds no log, but other files (\(stranger.name)): choose another "
            + "directory, or move them away")
      }
      let file = BootstrapFile(incarnation: UID(using: &random))
      try file.write(in: directory)
      return .forming(file)
    } catch let error as LogError {
      throw error
    } catch let error as RecoveryError {
      throw LogError(error)
    } catch let error as StorageError {
      throw LogError(error)
    } catch let error as FormatError {
      let place = "\(directory.path)/\(DirectoryEvidence.Names.forming)"
      throw error.code == .unsupported
        ? LogError(
          .unsupported, "\(place) was written by a newer program (\(error.message)): use that one")
        : LogError(
          .damaged,
          "\(place) is damaged: \(error.message). Its node may have agreed to found a group: if none was "
            + "formed, delete the directories of all its nodes")
    } catch {
      preconditionFailure("an error of another kind: \(error)")
    }
  }

  private static func notOfMember(_ directory: any StorageDirectory) -> LogError {
    LogError(
      .foreign,
      "\(directory.path) holds the log of one machine, and no member's of a group: choose another "
        + "directory")
  }

  /// Makes the directory that of a founder: its log, and the first snapshot, which says of what group.
  package static func form(
    _ founders: Configuration, _ file: BootstrapFile, in directory: any StorageDirectory,
    options: NodeOptions, seed: UInt64, reporter: StorageReporter
  ) throws(LogError) {
    let group = UID(ofGroupOf: founders)
    try begin(file, of: group, in: directory, options, seed, reporter: reporter)
    var random = SplitMix64(seed: ~seed)
    try found(founders, group: group, uid: UID(using: &random), in: directory)
    try end(directory)
  }

  /// Makes the directory that of a node which is to join this group. It knows none of the members, and votes for
  /// nobody, until one of them tells it who they are.
  package static func join(
    _ group: UID, _ file: BootstrapFile, in directory: any StorageDirectory, options: NodeOptions,
    seed: UInt64, reporter: StorageReporter
  ) throws(LogError) {
    try begin(file, of: group, in: directory, options, seed, reporter: reporter)
    try end(directory)
  }

  private static func begin(
    _ file: BootstrapFile, of group: UID, in directory: any StorageDirectory,
    _ options: NodeOptions, _ seed: UInt64, reporter: StorageReporter
  ) throws(LogError) {
    _ = try LogOpener.open(
      directory, options: options.engine, group: group, incarnation: file.incarnation,
      isMember: true, seed: seed, reporter: reporter)
  }

  private static func end(_ directory: any StorageDirectory) throws(LogError) {
    do throws(StorageError) {
      try BootstrapFile.remove(in: directory)
    } catch {
      throw LogError(error)
    }
  }
}
