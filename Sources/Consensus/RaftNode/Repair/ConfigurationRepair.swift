import LogBuffers
import LogFormat
import LogStorage
import Raft

/// Restores a configuration that may be out of date because of damage found at startup.
struct ConfigurationRepair: ~Copyable {
  private static let contactsMax = 16

  /// Whether the configuration may still be out of date.
  private var isActive = true
  /// The most recent senders of handshakes and messages. They may be members that this node does not
  /// know about. Only handshakes reveal those that never campaign, such as learners.
  private(set) var contacts: [NodeID] = []
  /// The earliest time for the next request for the initial configuration.
  private var nextRequestTime = Duration.zero

  mutating func recordContact(_ peer: NodeID, _ core: borrowing RaftCore) {
    guard isActive, core.mayHaveOutdatedConfiguration, !contacts.contains(peer) else { return }
    contacts = contacts.suffix(Self.contactsMax - 1) + [peer]
  }

  /// Reads repaired entries that may be configurations, or requests a lost initial configuration.
  mutating func advance(_ segments: borrowing SegmentScrubber, _ node: inout NodeState) {
    // Truncation can remove the only configuration that this node has.
    if node.core.memberCount == 0 { isActive = true }
    guard isActive else { return }
    guard node.core.mayHaveOutdatedConfiguration else {
      // Without a snapshot, truncating an uncommitted configuration can leave the node with none.
      isActive =
        node.snapshots.newest == nil && node.core.configurationIndex > node.core.commitIndex
      (contacts, nextRequestTime) = ([], .zero)
      return
    }
    if let range = node.core.unknownConfigurations.ranges.first {
      let (first, bytesMax) = (range.lowerBound, Repairer.readBytesMax)
      guard let segment = node.engine.segment(containing: first), !segments.contains(segment.uid),
        let source = node.entries(from: first, through: range.upperBound - 1, bytesMax: bytesMax),
        let fetch = node.fetches.beginRepair(for: node.core.id, from: first)
      else { return }
      node.effects.append(.fetch(fetch, source, bytesMax: bytesMax))
    } else if nextRequestTime <= node.now, node.core.memberCount == 0 {
      // The initial configuration is not a log entry, so replication would never restore it.
      for peer in contacts where peer != node.core.id {
        nextRequestTime = node.now + .seconds(1)
        node.send(.repair(RepairRequest(first: 0, last: 0)), to: peer)
      }
    }
  }

  /// Returns the event that passes the configurations in repaired entries to the core, if the core
  /// may need them.
  static func event(forRepaired stored: StoredBatch, _ core: borrowing RaftCore) -> Event? {
    guard !core.unknownConfigurations.isEmpty, let configurations = try? stored.configurations(),
      let runs = try? stored.batch.termRuns(from: stored.indices.lowerBound),
      let slice = LogSlice(
        stored.indices, runs: TermRuns(runs.filter { stored.indices.contains($0.firstIndex) }),
        bytes: 0, configurations: configurations)
    else { return nil }
    return .entriesRepaired(slice)
  }

  /// Sends the initial configuration. If that has been compacted, the reply says so, and has the
  /// snapshot's, which can stand in for it like any committed one.
  static func sendInitialConfiguration(to peer: NodeID, _ node: inout NodeState) {
    let later = node.core.initialConfiguration == nil ? node.snapshots.newest?.configuration : nil
    guard let initial = node.core.earliestConfiguration ?? later?.configuration else { return }
    let entry = PayloadBatch([initial.encoded], kind: .configuration)
    let batch = entry.encoded(at: 1, term: 0, time: .epoch, group: node.engine.group, .none)
    node.send(.repairReply(RepairReply(first: 0, compacted: later?.index ?? 0)), [batch], to: peer)
  }

  /// Stores the initial configuration as the snapshot at index 0, if this node was an initial
  /// member.
  static func receiveInitialConfiguration(_ batches: [Batch], _ node: inout NodeState) {
    guard node.core.memberCount == 0, node.snapshots.newest == nil, let batch = batches.first,
      let entry = try? StoredBatch(batch, batch.header.indices).configurations().first,
      entry.configuration[node.core.id]?.incarnation == node.engine.manifest.incarnation
    else { return }
    node.writeInitialSnapshot(entry.configuration)
  }
}

// A node that joins with the entire log has no configuration for a snapshot before the entry that
// added it. That log may not fit on its disk.
extension Node {
  private var needsInitialConfiguration: Bool {
    (budget.needsSnapshot || owesSnapshot) && firstIndex == 1
      && core.initialConfiguration?.members.isEmpty == true
  }

  mutating func requestInitialConfigurationIfNeeded() {
    guard needsInitialConfiguration, let leader = core.leaderHint, leader != id else { return }
    state.send(.repair(RepairRequest(first: 0, last: 0)), to: leader)
  }

  mutating func adoptInitialConfiguration(from batches: [Batch], isLater: Bool) {
    guard needsInitialConfiguration, let batch = batches.first,
      let entry = try? StoredBatch(batch, batch.header.indices).configurations().first,
      isLater || entry.configuration[id]?.incarnation != engine.manifest.incarnation
    else { return }
    step(.initialConfigurationRestored(entry.configuration))
  }
}

extension RaftCore {
  /// Whether this node may have stored a configuration that it can no longer read.
  var mayHaveOutdatedConfiguration: Bool {
    !unknownConfigurations.isEmpty || lossRecord != nil || memberCount == 0
  }
}
