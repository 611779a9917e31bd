// QuorumRecovery: what is left of a group that has lost its majority for good, and a group of one that goes on from there.
//
// What must always hold: the old directory is read, and nothing in it changes; the new group has a name of its own, so that
// members of the old one who come back after all take no part in it; all that this member has is handed on, whether it was
// committed or not, for nobody can ask the others.

import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery
package import LogStorage
package import Raft

package struct QuorumRecovery: Sendable {
  package let group: UID
  /// The directory's name.
  package let incarnation: UID
  /// The last entry that there is: what the others had behind it is lost.
  package let last: LogPosition
  /// The members as this log knows them.
  package let members: Configuration
  /// The state that the log goes on from.
  package let snapshot: LogPosition
  /// The latest term that the directory knows of. It says nothing about the entries: any candidate brings one along.
  private let term: Term

  private let log: LogView
  /// Nil where the whole log is there.
  private let state: SnapshotFile?
  /// Where entries begin that go on from the snapshot; behind the last one where none does.
  private let first: LogIndex

  /// Looks at the directory of a member that does not run.
  ///
  /// - Throws: `LogError`: `foreign` for one that is no member's, `damaged` where nothing can go on from it.
  package init(from directory: any StorageDirectory) throws(LogError) {
    do {
      let diagnosis = Diagnosis(try DirectoryEvidence.gather(directory))
      guard diagnosis.evidence.isClusterMember, let log = LogView(diagnosis, in: directory) else {
        throw LogError(.foreign, "\(directory.path) holds no log of a member of a group")
      }
      let state = try Self.newestSnapshot(log.state.group, in: directory)
      let snapshot = state?.info.position ?? LogPosition()
      guard snapshot.index + 1 >= log.firstIndex else {
        throw LogError(
          .damaged,
          "\(directory.path): the log begins with \(log.firstIndex), and the newest sound snapshot ends with "
            + "\(snapshot.index): take another member's directory; `walinspect salvage` saves what is left of this one"
        )
      }
      var last = snapshot
      var members = state?.info.configuration.configuration ?? Configuration()
      let goesOn = try Self.goesOn(log, from: snapshot)
      first = goesOn ? snapshot.index + 1 : .max
      try log.replay(from: first) { entries in
        for entry in entries {
          last = LogPosition(term: entry.term, index: entry.index)
          guard entry.kind == .configuration else { continue }
          members = try Configuration(decoding: entry.payload.span)
        }
        return true
      }
      self.log = log
      self.state = state
      self.last = last
      self.members = members
      group = log.state.group
      incarnation = log.state.incarnation
      self.snapshot = snapshot
      let votes = diagnosis.evidence.votes.compactMap { $0.file?.state.term }
      term = max(last.term, votes.max() ?? 0)
    } catch {
      throw Self.logError(error)
    }
  }

  /// False for a log that has another entry where the snapshot ends: that came from a leader, and a crash before the log
  /// began behind it.
  private static func goesOn(_ log: LogView, from snapshot: LogPosition) throws -> Bool {
    guard snapshot.index >= log.firstIndex else { return true }
    var term: Term?
    try log.replay(from: snapshot.index, to: snapshot.index) { entries in
      term = entries.first?.term
      return false
    }
    return term == snapshot.term
  }

  /// - Returns: nil where there never was one: the member has joined, and has the log from its beginning.
  private static func newestSnapshot(
    _ group: UID, in directory: any StorageDirectory
  ) throws -> SnapshotFile? {
    let names = try directory.list().filter(\.isRegular).compactMap { SnapshotName($0.name) }
    guard !names.isEmpty else { return nil }
    var reason = ""
    for name in names.sorted(by: >) {
      do {
        let file = try SnapshotFile(name.description, group: group, in: directory)
        try file.check()
        return file
      } catch {
        reason = "\(name): \(error)"
      }
    }
    throw LogError(.damaged, "\(directory.path) has no sound snapshot: \(reason)")
  }

  private static func logError(_ error: any Error) -> LogError {
    switch error {
    case let error as LogError: error
    case let error as RecoveryError: LogError(error)
    case let error as StorageError: LogError(error)
    case let error as FormatError: LogError(.damaged, error.message)
    default: preconditionFailure("an error of another kind: \(error)")
    }
  }

  // MARK: The new group

  /// Makes an empty directory that of the only member of a new group. Whoever asks for it has locked that directory, and
  /// deletes it where this does not come to its end.
  ///
  /// - Parameters:
  ///   - id: the member's.
  ///   - address: where others reach it.
  ///   - target: the empty directory.
  ///   - options: of the log that begins there.
  ///   - seed: what names are drawn from.
  ///   - reporter: Receives the recovery findings and tolerated I/O errors.
  ///   - progress: is told how far it has come.
  /// - Returns: the new group.
  package func found(
    _ id: NodeID, at address: String, in target: any StorageDirectory, options: NodeOptions,
    seed: UInt64, reporter: StorageReporter, progress: (LogIndex) -> Void = { _ in }
  ) throws(LogError) -> UID {
    var random = SplitMix64(seed: seed)
    let (group, incarnation) = (UID(using: &random), UID(using: &random))
    let plan = try LogOpener.open(
      target, options: options.engine, group: group, incarnation: incarnation, isMember: true,
      seed: random.next(), reporter: reporter)
    let member = Member(id: id, incarnation: incarnation, address: address)
    do {
      var writer = QuorumRecoveryWriter(
        plan.opened, options.engine, in: target, seed: random.next())
      defer { writer.reportWarnings(to: reporter) }
      try writer.request { (engine) throws(LogError) in
        try engine.save(HardState(term: term + 1))
      }
      if snapshot.index > 0 {
        try writer.request { (engine) throws(LogError) in
          try engine.reset(after: snapshot.index, of: snapshot.term)
        }
      }
      try log.replay(from: first) { entries in
        try writer.append(entries)
        progress(entries[entries.count - 1].index)
        return true
      }
      // Alone it decides, and so all that is before this is decided.
      try writer.append([
        Entry(
          index: last.index + 1, term: term + 1, kind: .configuration,
          payload: try Configuration([member]).encoded)
      ])
      try writer.request { (engine) throws(LogError) in try engine.close() }
      try copyState(to: group, of: Configuration([member]), in: target, uid: UID(using: &random))
      return group
    } catch {
      throw Self.logError(error)
    }
  }

  /// The state goes on; who the members were, and where, would only lead those astray that join.
  private func copyState(
    to group: UID, of members: Configuration, in target: any StorageDirectory, uid: UID
  ) throws {
    guard let state else { return }
    let info = state.info
    let header = SnapshotHeader(
      group: group, uid: uid, name: info.name, configurationIndex: info.configuration.index,
      configuration: members.encoded)
    var scribe = SnapshotWriter()
    var executor = DiskExecutor(directory: target)
    try executor.run(scribe.begin(header))
    var blocks = state.state
    while let block = try blocks.next() { try executor.run(scribe.add(block)) }
    try executor.run(
      scribe.finish() + [
        .rename(SnapshotWriter.file, to: info.name.description), .syncDirectory(nil),
      ])
  }
}

/// The log of the new group while it is written, with nothing else going on.
private struct QuorumRecoveryWriter: ~Copyable {
  private var engine: LogEngine
  private var driver: SynchronousDriver
  private let compression: Compression

  init(
    _ opened: OpenedLog, _ options: EngineOptions, in directory: any StorageDirectory, seed: UInt64
  ) {
    engine = LogEngine(opened, options: options, seed: seed)
    driver = SynchronousDriver(directory: directory, onFailure: .reportToEngine)
    compression = options.compression
  }

  mutating func reportWarnings(to reporter: StorageReporter) {
    for warning in engine.drainWarnings() { reporter.report(warning: warning) }
  }

  /// Puts entries behind the last one: as many batches as they came in, or one.
  mutating func append(_ entries: [Entry]) throws {
    var builder = BatchBuilder(group: engine.group, firstIndex: entries[0].index)
    for entry in entries { builder.append(entry.payload.span, kind: entry.kind, term: entry.term) }
    let batch = try Batch(builder.finish(compression).body)
    try request { (engine) throws(LogError) in try engine.append(batch, from: entries[0].index) }
  }

  /// Asks for something, and has it done.
  mutating func request(_ body: (inout LogEngine) throws(LogError) -> Ticket) throws {
    let ticket = try body(&engine)
    try driver.run(&engine, untilDurable: ticket)
  }
}
