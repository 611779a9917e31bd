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
  case bootstrapping(BootstrapFile)
}

// Turns an empty directory into the data directory of a cluster member.
//
// Invariant: the bootstrap file exists before the log is created, and an initial member keeps the
// file until the first snapshot is durable. The bootstrap can therefore resume after a crash at any
// step.
extension NodeOpener {
  /// Returns the bootstrap state of a directory. If the directory is empty, this method first
  /// generates an incarnation and saves it durably in a new bootstrap file.
  ///
  /// - Throws: `LogError` with the code `foreign` for a standalone log, or the error that
  ///   `LogOpener.open` would throw if the directory cannot be opened.
  package static func bootstrapState(
    of directory: any StorageDirectory, using random: inout some RandomNumberGenerator
  ) throws(LogError) -> BootstrapState {
    let stored = try readBootstrapState(of: directory)
    do throws(StorageError) {
      guard let group = stored.group else {
        // Write an existing file again before this node announces its contents to peers. The
        // previous process may have crashed before the file was durable.
        let file = stored.file ?? BootstrapFile(incarnation: UID(using: &random))
        try file.write(in: directory)
        return .bootstrapping(file)
      }
      if stored.file != nil {
        // The bootstrap was interrupted after writing the initial snapshot. Make the snapshot's
        // directory entry durable before removing the bootstrap file.
        try directory.sync(nil)
        try BootstrapFile.remove(in: directory)
      }
      return .member(of: group)
    } catch {
      throw LogError(error)
    }
  }

  /// Returns the group ID if the directory belongs to a member, and the bootstrap file if there is
  /// one. This method does not modify the directory.
  static func readBootstrapState(
    of directory: any StorageDirectory
  ) throws(LogError) -> (group: UID?, file: BootstrapFile?) {
    do {
      let evidence = try DirectoryEvidence.collect(directory)
      if let file = try BootstrapFile.read(in: directory) {
        // A member's files may have been put back after a start without them.
        let log = evidence.manifest?.state
        let isOtherLog = evidence.isClusterMember && log?.incarnation != file.incarnation
        return (evidence.hasSnapshot || isOtherLog ? log?.group : nil, file)
      }
      if let group = evidence.manifest?.state.group {
        guard evidence.isClusterMember else { throw standaloneLogError(directory) }
        return (group, nil)
      }
      let diagnosis = Diagnosis(evidence)
      if evidence.isClusterMember { return (try NodeRecovery.group(of: diagnosis), nil) }
      guard diagnosis.isUninitialized else {
        throw LogError(blockedBy: diagnosis.blockingFindings, path: directory.path)
      }
      if let unrecognized = evidence.unrecognizedFiles.first {
        throw LogError(
          .notALogDirectory,
          "\(directory.path) contains no log but is not empty (found \(unrecognized.name)); "
            + "choose another directory or move the files out")
      }
      return (nil, nil)
    } catch let error as FormatError {
      let path = "\(directory.path)/\(DirectoryEvidence.FileNames.bootstrap)"
      throw error.code == .unsupported
        ? LogError(
          .unsupported,
          "\(path): \(error.message)")
        : LogError(
          .corrupt,
          "\(path) is corrupt: \(error.message). This node may have agreed to bootstrap a cluster. "
            + "If no node completed the bootstrap, delete the data directories of all nodes")
    } catch {
      throw LogError(wrapping: error)
    }
  }

  private static func standaloneLogError(_ directory: any StorageDirectory) -> LogError {
    LogError(
      .foreign,
      "\(directory.path) contains a standalone log, which a cluster member cannot use; choose "
        + "another directory")
  }

  /// The position of the snapshot in which a sole founder stores the initial state. No entry ever
  /// exists there, so every other node must start from a snapshot.
  package static var foundingPosition: LogPosition { LogPosition(term: 1, index: 1) }

  /// Creates the log of an initial member, and the snapshot that records the initial configuration.
  ///
  /// A sole founder may pass the initial `state`. `open` then compacts the log through its
  /// snapshot, as it does after an interrupted installation.
  ///
  /// - Throws: `LogError`, or an error from `state` or `checkCancellation`.
  package static func bootstrap(
    _ configuration: Configuration, _ file: BootstrapFile, in directory: any StorageDirectory,
    options: NodeOptions, seed: UInt64, reporter: StorageReporter, state: StateCapture? = nil,
    checkCancellation: @escaping () throws -> Void = {}
  ) throws {
    let group = UID(initialConfiguration: configuration)
    let plan = try createLog(file, of: group, in: directory, options, seed, reporter: reporter)
    if state != nil {
      precondition(configuration.members.count == 1, "another founder could append entry 1")
      // A snapshot of a later term than that of the vote files would show them to be stale.
      var engine = LogEngine(plan.opened, options: options.engine, seed: seed &+ 1)
      var driver = SynchronousDriver(directory: directory, onFailure: .abort)
      let ticket = try engine.save(HardState(term: foundingPosition.term))
      try driver.run(&engine, untilDurable: ticket)
    }
    var random = SplitMix64(seed: ~seed)
    try writeInitialSnapshot(
      configuration, group: group, uid: UID(using: &random), in: directory, state: state,
      checkCancellation: checkCancellation)
    try LogError.wrapping { try BootstrapFile.remove(in: directory) }
  }

  /// Creates the log of a node that will join an existing cluster.
  ///
  /// The node starts with an empty configuration, and receives the cluster's configuration from the
  /// leader.
  package static func join(
    _ group: UID, _ file: BootstrapFile, in directory: any StorageDirectory, options: NodeOptions,
    seed: UInt64, reporter: StorageReporter
  ) throws(LogError) {
    _ = try createLog(file, of: group, in: directory, options, seed, reporter: reporter)
    try LogError.wrapping { try BootstrapFile.remove(in: directory) }
  }

  private static func createLog(
    _ file: BootstrapFile, of group: UID, in directory: any StorageDirectory,
    _ options: NodeOptions, _ seed: UInt64, reporter: StorageReporter
  ) throws(LogError) -> RecoveryPlan {
    try LogOpener.open(
      directory, options: options.engine, group: group, incarnation: file.incarnation,
      clusterName: options.clusterName, isMember: true, seed: seed, reporter: reporter
    ) { (log) throws(LogError) in
      // An interrupted attempt may have created the log under another name.
      try requireName(options.clusterName, of: log, in: directory)
    }
  }
}
