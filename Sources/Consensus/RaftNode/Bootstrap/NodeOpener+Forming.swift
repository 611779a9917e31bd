package import LogFormat
package import LogIO
import LogRecovery
package import LogStorage
package import Raft

/// Whether a data directory already belongs to a cluster.
package enum BootstrapState: Hashable, Sendable {
  /// The directory belongs to the cluster with this group ID.
  case member(of: UID)
  /// The node has yet to bootstrap or join a cluster.
  case forming(BootstrapFile)
}

// Turns an empty directory into the data directory of a cluster member.
//
// Invariant: the bootstrap file exists before the log is created, and an initial member keeps it
// until its first snapshot is durable. The bootstrap can therefore resume after a crash at any
// step.
extension NodeOpener {
  /// Returns the bootstrap state of a directory. An empty directory is durably assigned an
  /// incarnation.
  ///
  /// - Throws: `LogError` with the code `foreign` for a standalone log, or the error that
  ///   `LogOpener.open` would throw if the directory cannot be opened.
  package static func belonging(
    of directory: any StorageDirectory, using random: inout some RandomNumberGenerator
  ) throws(LogError) -> BootstrapState {
    do {
      let evidence = try DirectoryEvidence.gather(directory)
      if let file = try BootstrapFile.read(in: directory) {
        guard evidence.hasSnapshot, let state = evidence.manifest?.state else {
          // Rewrite the file before peers rely on it. The previous process may have crashed before
          // the file was durable.
          try file.write(in: directory)
          return .forming(file)
        }
        // The snapshot's directory entry may not be durable yet, so sync it first.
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
      if let unrecognized = evidence.strangers.first {
        throw LogError(
          .notALogDirectory,
          "\(directory.path) contains no log but is not empty (found \(unrecognized.name)); "
            + "choose another directory or move the files out")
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
      let path = "\(directory.path)/\(DirectoryEvidence.Names.forming)"
      throw error.code == .unsupported
        ? LogError(
          .unsupported, "\(path) was written by a newer version (\(error.message)); upgrade to open it")
        : LogError(
          .damaged,
          "\(path) is corrupt: \(error.message). This node may have agreed to bootstrap a cluster. "
            + "If no node completed the bootstrap, delete the data directories of all nodes")
    } catch {
      preconditionFailure("unexpected error type: \(error)")
    }
  }

  private static func notOfMember(_ directory: any StorageDirectory) -> LogError {
    LogError(
      .foreign,
      "\(directory.path) contains a standalone log, which a cluster member cannot use; choose "
        + "another directory")
  }

  /// Creates the log of an initial member, and the snapshot that records the initial configuration.
  package static func form(
    _ configuration: Configuration, _ file: BootstrapFile, in directory: any StorageDirectory,
    options: NodeOptions, seed: UInt64, reporter: StorageReporter
  ) throws(LogError) {
    let group = UID(ofGroupOf: configuration)
    try begin(file, of: group, in: directory, options, seed, reporter: reporter)
    var random = SplitMix64(seed: ~seed)
    try found(configuration, group: group, uid: UID(using: &random), in: directory)
    try end(directory)
  }

  /// Creates the log of a node that will join an existing cluster.
  ///
  /// The node has an empty configuration and does not vote until it receives one from the leader.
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
