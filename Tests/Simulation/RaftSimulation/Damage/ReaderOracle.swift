import LogBuffers
package import LogFormat
import LogIO
import LogInspection
import LogRecovery
import LogStorage
import RaftNode
package import SimulatedIO
import SimulatedStorage

#if canImport(Darwin)
  import Darwin
#else
  import Glibc
#endif

/// Reads a damaged directory with every reader, and checks that they agree:
///
/// - No reader returns an entry that another identifies as replaced, either by returning a different
///   entry or by knowing a different term for its index.
/// - `walinspect salvage` finds every entry that `recover-quorum` finds.
/// - No offline reader succeeds on a member that has recorded a loss.
/// - If the true log is known, a tool that succeeds without the operator's consent returns exactly
///   that log. This holds before and after a restart, which may remove the traces of the damage.
///
/// The oracle works on copies and draws no random numbers, so it does not affect a simulation.
package struct ReaderOracle {
  /// The fields of an entry that every reader reports.
  package struct Fingerprint: Hashable, Sendable {
    package let position: LogPosition
    package let checksum: UInt32
  }

  /// An upper limit for all sampling intervals. Set `RAFTLOG_READERS_EVERY=1` to check every
  /// directory.
  package static let intervalMax: UInt64 = max(
    1, unsafe getenv("RAFTLOG_READERS_EVERY").flatMap { unsafe UInt64(String(cString: $0)) } ?? .max
  )

  /// The entries that each reader returned.
  package private(set) var results: [(reader: String, entries: [Fingerprint])] = []
  /// The tools that succeeded without consent, if the true log is known.
  package private(set) var successes: [String] = []
  /// The directory after a restart, or `nil` if the log or the node refuses to start.
  package private(set) var restarted: DiskState?
  private var tables: [(source: String, terms: TermTable, isComplete: Bool)] = []
  private let state: DiskState
  private let faults: [SimulatedFault]

  /// Checks one in `interval` directories, which their contents and faults select.
  ///
  /// The directory before the damage, `intact`, provides the true log if it was closed. Otherwise,
  /// damage to the last writes can look like a crash.
  package static func sample(
    _ state: DiskState, faults: [SimulatedFault] = [], intact: DiskImage? = nil,
    every interval: UInt64 = 64
  )
    throws(SimulationFailure)
  {
    var hash = state.image.hash
    for case .unreadable(_, let sector) in faults { hash &+= UInt64(sector) }
    guard hash % min(interval, intervalMax) == 0 else { return }
    let truth = intact.flatMap { image -> [Fingerprint]? in
      let disk = SimulatedDisk(image.state)
      let isClosed = (try? disk.diagnose())?.evidence.manifest?.state.isClosed == true
      return isClosed ? readOffline(disk) : nil
    }
    try ReaderOracle(state, faults: faults, truth: truth)
  }

  /// Checks a directory whose reads fail according to `faults`.
  ///
  /// If the directory `isForged`, checksummed metadata may lie or come from another log. No entry is
  /// then the right one, so only the second property is checked.
  @discardableResult
  package init(
    _ state: DiskState, faults: [SimulatedFault] = [], truth: [Fingerprint]? = nil,
    isForged: Bool = false
  )
    throws(SimulationFailure)
  {
    (self.state, self.faults) = (state, faults)
    guard let evidence = try? DirectoryEvidence.collect(disk(state)) else { return }
    let diagnosis = Diagnosis(evidence)
    // `recover-quorum` accepts only the directory of a cluster member.
    let member = evidence.isClusterMember ? state : state.markedAsMember
    let recovery = try? QuorumRecovery(from: disk(member))
    var recovered: [Fingerprint] = []
    try? recovery?.read(1...LogIndex.max) { recovered += $0.map(Fingerprint.init) }
    var salvaged = Self.inspect(["salvage", "--to", "-"], disk(member))
    let found = Set(salvaged.entries.map(\.position.index))
    if let entry = recovered.first(where: { !found.contains($0.position.index) }) {
      throw SimulationFailure(
        description: "salvage misses entry \(entry.position.index), which recover-quorum finds")
    }
    guard !isForged else { return }

    if let log = recovery?.survivor.log {
      results.append(("recover-quorum", recovered))
      // After a loss, a member may deliberately return to an earlier state of its log.
      if log.loss == nil, !log.isLossAmbiguous { tables.append(("the node", log.terms, true)) }
    }
    for record in evidence.segments.map(\.record) where diagnosis.isManifestCurrent {
      guard let end = record.end else { continue }
      var terms = TermTable(firstIndex: record.firstIndex, previousTerm: record.previousTerm)
      terms.append(TermRuns(end.termRuns), through: end.index)
      tables.append(("the manifest", terms, false))
    }
    if evidence.isClusterMember {
      if let group = recovery?.group {
        let entries = try readAsNode(group)
        results.append(("the node", entries))
      }
    } else {
      salvaged = Self.inspect(["salvage", "--to", "-"], disk(state))
      let entries = readOpenLog()
      results.append(("the open log", entries))
    }
    results.append(("salvage", salvaged.entries))
    results.append(("dump", Self.inspect(["dump"], disk(state)).entries))
    readWithoutRecovery(diagnosis)
    for keep in RepairPlan.Keep.allCases where !diagnosis.blockingFindings.isEmpty {
      results.append(("repair --keep \(keep)", try repaired(state, keep, hasConsent: true) ?? []))
    }
    try compare(isMember: evidence.isClusterMember)
    guard let truth else { return }
    try checkSuccesses(in: state, against: truth, when: "")
    if let restarted { try checkSuccesses(in: restarted, against: truth, when: " after a restart") }
  }

  /// Runs each tool without consent to any loss, and compares the successful ones with the true log.
  private mutating func checkSuccesses(
    in state: DiskState, against truth: [Fingerprint], when: String
  )
    throws(SimulationFailure)
  {
    var outcomes = [("read", Self.readOffline(disk(state)))]
    for command in [["salvage", "--to", "-"], ["dump"]] {
      let (entries, status) = Self.inspect(command, disk(state))
      outcomes.append((command[0], status == 0 ? entries : nil))
    }
    outcomes.append(("repair", try repaired(state, .before, hasConsent: false)))
    for case (let tool, let entries?) in outcomes {
      successes.append(tool + when)
      guard entries == truth else {
        throw SimulationFailure(description: "\(tool) succeeds\(when) without the true log")
      }
    }
    let terms = InspectionProgram.run(["terms", "log"], in: ["log": disk(state)])
    let lines = Dictionary(grouping: truth.map(\.position), by: \.term).sorted { $0.key < $1.key }
      .map { "term \($0): \(RangeFormat.entries($1[0].index, $1[$1.count - 1].index))\n" }
    guard terms.status != 0 || terms.output.elementsEqual(lines.joined().utf8) else {
      throw SimulationFailure(description: "terms succeeds\(when) without the true terms")
    }
    // Consent to a loss is not consent to stale entries.
    guard let recovery = try? QuorumRecovery(from: disk(state)),
      let stale = try? recovery.staleEntries().entries
    else { return }
    var recovered: [Fingerprint] = []
    try? recovery.read(1...LogIndex.max) { recovered += $0.map(Fingerprint.init) }
    let certain = recovered.filter { entry in !stale.contains { $0.contains(entry.position.index) }
    }
    let needsConsent = recovery.loss != nil || recovery.retainedLoss != nil || !stale.isEmpty
    if !needsConsent { successes.append("recover-quorum" + when) }
    guard Set(certain).isSubset(of: truth), needsConsent || recovered == truth else {
      throw SimulationFailure(description: "recover-quorum commits a false log\(when)")
    }
  }

  private func compare(isMember: Bool) throws(SimulationFailure) {
    var first: [LogIndex: (reader: String, entry: Fingerprint)] = [:]
    // Start with the readers whose payloads can be compared.
    for (reader, entries) in results.reversed() {
      for entry in entries {
        let (index, term) = (entry.position.index, entry.position.term)
        var objector = tables.first {
          index >= $0.terms.firstIndex && ($0.isComplete || index <= $0.terms.lastIndex)
            && !$0.terms.contains(entry.position)
        }?.source
        let other = first[index] ?? (reader, entry)
        first[index] = other
        // `recover-quorum` relies on Log Matching, which a standalone log does not provide.
        let comparesPayloads = isMember || reader != "recover-quorum"
        if other.entry.position != entry.position || comparesPayloads && other.entry != entry {
          objector = other.reader
        }
        guard let objector else { continue }
        throw SimulationFailure(
          description:
            "\(reader) returns entry \(index) of term \(term), but \(objector) disagrees"
            + (other.entry == entry ? "" : " (term \(other.entry.position.term))"))
      }
    }
  }

  // MARK: Readers

  private func disk(_ state: DiskState) -> SimulatedDisk {
    let disk = SimulatedDisk(state)
    disk.faults = faults
    return disk
  }

  private static var options: EngineOptions {
    var options = EngineOptions()
    options.initialSegmentBytes = EngineOptions.segmentBytesMin
    options.manifestPreallocationBytes = 1 << 10
    options.reserveBytes = 0
    return options
  }

  /// Collects what `read` returns from each index on, and continues after errors.
  private static func readAll(
    _ indices: Range<LogIndex>, _ read: (LogIndex) throws -> [Entry]
  ) -> [Fingerprint] {
    var entries: [Fingerprint] = []
    for index in indices where index > entries.last?.position.index ?? 0 {
      entries += ((try? read(index)) ?? []).map(Fingerprint.init)
    }
    return entries
  }

  private mutating func readOpenLog() -> [Fingerprint] {
    let disk = SharedDisk()
    disk.withDisk { ($0.state, $0.faults) = (state, faults) }
    var options = LogOptions()
    options.engine = Self.options
    guard let log = try? SegmentedLog.open(disk, options: options, seed: 1) else { return [] }
    restarted = disk.withDisk { $0.state }
    // A long read fails if it reaches damage, which would hide the entries before it.
    return Self.readAll(log.firstIndex..<log.appendedIndex + 1) {
      try (try? log.read(from: $0)) ?? [log.read($0)]
    }
  }

  private mutating func readAsNode(_ group: UID) throws(SimulationFailure) -> [Fingerprint] {
    let disk = disk(state)
    var options = NodeOptions()
    options.engine = Self.options
    guard
      let node = try? NodeOpener.open(
        1, disk, group: group, options: options, seed: 1, reporter: .silent)
    else { return [] }
    restarted = disk.state
    // With a loss record, the node relies on the leader to correct its log.
    guard node.engine.lossRecord == nil else {
      guard Self.inspect(["salvage", "--to", "-"], disk).status != 0,
        Self.inspect(["diff", "log"], disk).status != 0, Self.readOffline(disk) == nil
      else { throw SimulationFailure(description: "an offline reader ignores the loss record") }
      return []
    }
    return Self.readAll(node.engine.firstIndex..<node.engine.lastIndex + 1) { index in
      let batches = try node.engine.readRequest(from: index)?.read(bytesMax: 1 << 20, in: disk)
      return try (batches ?? []).flatMap { try $0.batch.entries(in: $0.indices) }
    }
  }

  /// Returns the entire log as `raftlog read` does, or `nil` if that fails.
  private static func readOffline(_ disk: SimulatedDisk) -> [Fingerprint]? {
    var entries: [Fingerprint] = []
    guard let diagnosis = try? disk.diagnose(), let view = LogView(diagnosis, in: disk) else {
      return nil
    }
    let result: Void? = try? view.replay {
      entries += $0.map(Fingerprint.init)
      return true
    }
    return result != nil && (try? diagnosis.doubts(in: disk)) == [] ? entries : nil
  }

  /// Returns the entire log after a repair, or `nil` if the repair or the read fails.
  private func repaired(_ state: DiskState, _ keep: RepairPlan.Keep, hasConsent: Bool)
    throws(SimulationFailure) -> [Fingerprint]?
  {
    let disk = disk(state)
    var random = SplitMix64(seed: 1)
    var executor = DiskExecutor(directory: disk)
    let sizes = RecoveryOptions(
      segmentBytes: EngineOptions.segmentBytesMin, manifestPreallocationBytes: 1 << 10)
    guard let evidence = try? DirectoryEvidence.collect(disk, depth: .full),
      let plan = try? RepairPlan.make(
        for: Diagnosis(evidence), in: disk, accepting: hasConsent ? [Loss(first: 1)] : [],
        acceptsStale: hasConsent, keep: keep, options: sizes, using: &random),
      plan.isAccepted, (try? executor.run(plan.steps)) != nil
    else { return nil }
    if faults.isEmpty, !plan.isNoOp, (try? LogOpener.dryRun(disk)) == nil {
      throw SimulationFailure(description: "the log does not open after a repair")
    }
    return Self.readOffline(disk)
  }

  private mutating func readWithoutRecovery(_ diagnosis: Diagnosis) {
    let disk = disk(state)
    var entries: [Fingerprint] = []
    func collect(_ batch: [Entry]) -> Bool {
      entries += batch.map(Fingerprint.init)
      return true
    }
    try? LogView(diagnosis, in: disk)?.replay(onDamage: { _ in }, into: collect)
    results.append(("LogView", entries))
    entries = []
    var tailer = LogTailer(disk, from: 1)
    _ = try? tailer.poll(onTruncation: { _ in }, into: collect)
    results.append(("LogTailer", entries))
  }

  /// Runs a `walinspect` command, and returns the entries that it presents as part of the log.
  private static func inspect(_ command: [String], _ disk: SimulatedDisk)
    -> (entries: [Fingerprint], status: Int32)
  {
    let result = InspectionProgram.run(command + ["--json", "log"], in: ["log": disk])
    let entries = result.output.split(separator: UInt8(ascii: "\n")).compactMap { line in
      // The fields of interest come first, and contain no punctuation.
      let words = line.prefix(256).split(whereSeparator: "{\":,}".utf8.contains)
        .map { String(decoding: $0, as: UTF8.self) }
      func field(_ name: String) -> String? { words.drop { $0 != name }.dropFirst().first }
      guard field("status") ?? "live" == "live", let index = field("index").flatMap({ UInt64($0) }),
        let term = field("term").flatMap({ UInt64($0) }),
        let checksum = field("crc").flatMap({ UInt32($0, radix: 16) })
      else { return Fingerprint?.none }
      return Fingerprint(position: LogPosition(term: term, index: index), checksum: checksum)
    }
    return (entries, result.status)
  }
}

extension ReaderOracle.Fingerprint {
  package init(_ entry: Entry) {
    self.init(position: LogPosition(term: entry.term, index: entry.index), checksum: entry.checksum)
  }
}

extension DiskState {
  /// A copy whose valid vote files state that the directory belongs to a cluster member.
  fileprivate var markedAsMember: DiskState {
    var state = self
    for inode in VoteFile.names.compactMap({ entries[$0] }) {
      let bytes = Bytes(inodes[inode].content)
      guard var vote = try? VoteFile(decoding: bytes.span) else { continue }
      vote.isClusterMember = true
      state.inodes[inode].content = vote.encoded().array
    }
    return state
  }
}
