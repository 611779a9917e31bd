import LogBuffers
package import LogFormat
import LogIO
import LogStorage
import Raft

/// The state of a node whose configuration may be out of date because of damage found at startup.
struct ConfigurationRepair {
  private static let contactsMax = 16

  /// Whether the configuration may still be out of date.
  var isActive = true
  /// The most recent senders of messages. They may be members that this node does not know about.
  private(set) var contacts: [NodeID] = []
  /// The earliest time for the next request for the initial configuration.
  var nextRequestTime = Duration.zero

  mutating func recordContact(_ peer: NodeID) {
    if !contacts.contains(peer) { contacts = contacts.suffix(Self.contactsMax - 1) + [peer] }
  }
}

extension Node {
  /// Whether unreadable entries may be configurations.
  package var hasUnknownConfiguration: Bool { !core.unknownConfigurations.isEmpty }

  /// The range from the first to the last unreadable entry that may be a configuration.
  package var unknownConfigurationRange: ClosedRange<LogIndex>? {
    let ranges = core.unknownConfigurations.ranges
    guard let first = ranges.first, let last = ranges.last else { return nil }
    return first.lowerBound...last.upperBound - 1
  }

  /// The number of members in the active configuration.
  package var memberCount: Int { core.memberCount }

  /// Whether this node may have stored a configuration that it can no longer read.
  var mayHaveOutdatedConfiguration: Bool {
    hasUnknownConfiguration || core.lossRecord != nil || core.memberCount == 0
  }

  /// Reads repaired entries that may be configurations, or requests a lost initial configuration.
  mutating func advanceConfigurationRepair() {
    guard mayHaveOutdatedConfiguration else {
      // Without a snapshot, truncating an uncommitted configuration can leave the node with none.
      let mayLoseConfiguration = snapshots.newest == nil && core.configurationIndex > commitIndex
      configurationRepair = ConfigurationRepair(isActive: mayLoseConfiguration)
      return
    }
    if let range = core.unknownConfigurations.ranges.first {
      guard let segment = engine.segment(containing: range.lowerBound),
        !segmentScrubber.suspects.contains(where: { $0.segment == segment.uid }),
        let source = entries(
          from: range.lowerBound, through: range.upperBound - 1, bytesMax: Self.repairReplyBytesMax),
        let fetch = fetches.beginRepair(for: id, from: range.lowerBound)
      else { return }
      effects.append(.fetch(fetch, source, bytesMax: Self.repairReplyBytesMax))
    } else if core.memberCount == 0, configurationRepair.nextRequestTime <= now,
      !configurationRepair.contacts.isEmpty
    {
      // The initial configuration is not a log entry, so replication would never restore it.
      configurationRepair.nextRequestTime = now + .seconds(1)
      for peer in configurationRepair.contacts {
        send(.repair(RepairRequest(first: 0, last: 0)), to: peer)
      }
    }
  }

  /// Passes the configurations in repaired entries to the core.
  mutating func loadConfigurations(from stored: StoredBatch) {
    guard hasUnknownConfiguration, let configurations = try? stored.configurations(),
      let runs = try? stored.batch.termRuns(from: stored.indices.lowerBound),
      let slice = LogSlice(
        stored.indices, runs: TermRuns(runs.filter { stored.indices.contains($0.firstIndex) }),
        bytes: 0, configurations: configurations)
    else { return }
    step(.entriesRepaired(slice))
  }

  /// Sends the initial configuration if it is still active. Otherwise, the peer will receive a
  /// later configuration with the log.
  mutating func sendInitialConfiguration(to peer: NodeID) {
    guard core.configurationIndex == 0, core.memberCount > 0 else { return }
    let entry = PayloadBatch(
      [core.status.configuration.configuration.encoded], kind: .configuration)
    let batch = entry.encoded(at: 1, term: 0, group: group, .none)
    send(.repairReply(RepairReply(first: 0, compacted: 0)), [batch], to: peer)
  }

  /// Stores the initial configuration as the snapshot at index 0, if this node was an initial
  /// member.
  mutating func receiveInitialConfiguration(_ batches: [Batch]) {
    guard core.memberCount == 0, snapshots.newest == nil, let batch = batches.first,
      let entry = try? StoredBatch(batch, batch.header.indices).configurations().first,
      entry.configuration[id]?.incarnation == incarnation
    else { return }
    writeInitialSnapshot(entry.configuration)
  }

  /// Starts to write the snapshot at index 0, unless another snapshot is in progress.
  mutating func writeInitialSnapshot(_ configuration: Configuration) {
    guard !snapshots.isTaking, core.roleKind != .halted else { return }
    let header = SnapshotHeader(
      group: group, uid: UID(using: &random), name: SnapshotName(index: 0, term: 0),
      configurationIndex: 0, configuration: configuration.encoded)
    var writer = SnapshotWriter()
    let steps = writer.begin(header) + writer.finish()
    let info = SnapshotInfo(
      position: LogPosition(),
      configuration: ConfigurationEntry(index: 0, configuration: configuration), uid: header.uid,
      bytes: writer.bytes)
    snapshots.begin(info)
    let staged = StagedSnapshot(info: info, origin: .local, file: SnapshotWriter.temporaryFileName)
    snapshotLane.append(steps, for: .stageSnapshot(staged))
  }

  mutating func didPublishInitialSnapshot(_ info: SnapshotInfo) {
    guard core.memberCount == 0 else { return }
    step(.initialConfigurationRestored(info.configuration.configuration))
    report(.repaired(file: info.name.description))
  }
}
