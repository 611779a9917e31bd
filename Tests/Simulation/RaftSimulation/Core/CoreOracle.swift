import LogFormat
import Raft

/// Checks the safety properties of a `CoreCluster`, including those in Raft figure 3.
///
/// - Election Safety: each term has at most one leader.
/// - Log Matching, Leader Completeness and State Machine Safety: all nodes commit the same entry at
///   each index, and that entry never changes.
/// - A committed entry is durable on a quorum.
/// - A node uses the latest configuration that its commit index covers, or a newer configuration.
/// - A read index is at least the cluster's commit index at the time the read started.
struct CoreOracle {
  private var leaders: [Term: NodeID] = [:]
  /// All committed entries, starting at index 1.
  private var committed: [CoreRecord] = []
  /// The configuration entries in `committed`.
  private var configurations: [ConfigurationEntry] = []
  /// The state machine hash after each applied index.
  private var chainHashes: [LogIndex: UInt64] = [0: 0]
  /// The commit index through which each node has been checked.
  private var checkedCommit: [NodeID: LogIndex] = [:]
  /// The pending reads, each with the cluster's commit index at its start.
  private var reads: [(node: NodeID, id: RequestID, commit: LogIndex)] = []
  private(set) var violation: String?

  /// The highest commit index observed on any node.
  var commit: LogIndex { LogIndex(committed.count) }

  private mutating func recordViolation(_ message: String) {
    if violation == nil { violation = message }
  }

  /// Checks a node after a step.
  mutating func check(_ node: CoreNode, in cluster: CoreCluster) {
    guard node.isUp else {
      checkedCommit[node.id] = 0
      return
    }
    let status = node.status
    if status.role == .leader {
      let term = status.hardState.term
      if let other = leaders.updateValue(node.id, forKey: term), other != node.id {
        recordViolation("nodes \(other) and \(node.id) are both leaders of term \(term)")
      }
    }
    checkCommit(of: node, status, cluster)
    checkConfiguration(of: status)
    checkReads(of: node)
  }

  private mutating func checkCommit(
    of node: CoreNode, _ status: Status, _ cluster: CoreCluster
  ) {
    let from = max(checkedCommit[node.id] ?? 0, status.compacted)
    checkedCommit[node.id] = status.commit
    guard status.commit > from else { return }
    for index in (from + 1)...status.commit {
      guard let record = node.record(at: index) else {
        return recordViolation(
          "node \(node.id) committed entry \(index), which is missing from its log")
      }
      if index <= commit {
        if committed[Int(index) - 1] != record {
          recordViolation(
            "node \(node.id) committed a conflicting entry at index \(index): \(record)")
        }
      } else if index == commit + 1 {
        committed.append(record)
        if case .configuration(let configuration) = record.entry {
          configurations.append(ConfigurationEntry(index: index, configuration: configuration))
        }
      } else {
        recordViolation(
          "node \(node.id) committed entry \(index), leaving a gap after entry \(commit)")
      }
    }
    if status.role == .leader { checkCommitQuorum(of: status, cluster) }
  }

  /// Checks that the entry at the leader's commit index is durable on a quorum.
  private mutating func checkCommitQuorum(of status: Status, _ cluster: CoreCluster) {
    let term = committed[Int(status.commit) - 1].term
    let quorum = status.configuration.configuration.quorum
    let result = quorum.voteResult {
      cluster.node($0).countsTowardQuorum(
        status.commit, term: term, leaderTerm: status.hardState.term)
    }
    // Skip the check while a membership change is uncommitted, because the leader may have
    // committed the entry with a quorum of the previous configuration.
    if result != .won, status.configuration.index <= status.commit {
      recordViolation("entry \(status.commit) is committed but not durable on a quorum")
    }
  }

  private mutating func checkConfiguration(of status: Status) {
    let latest = status.configuration
    guard let known = configurations.last(where: { $0.index <= status.commit }) else { return }
    if latest.index < known.index || (latest.index == known.index && latest != known) {
      recordViolation(
        "node \(status.id) uses the configuration at index \(latest.index) instead of the "
          + "committed configuration at index \(known.index)")
    }
  }

  mutating func checkApplied(_ state: CoreState, by id: NodeID) {
    if let known = chainHashes.updateValue(state.chainHash, forKey: state.applied),
      known != state.chainHash
    {
      recordViolation("the state machine of node \(id) diverged at index \(state.applied)")
    }
  }

  mutating func recordReadStart(_ read: RequestID, at node: NodeID) {
    reads.append((node, read, commit))
  }

  private mutating func checkReads(of node: CoreNode) {
    guard !reads.isEmpty else { return }
    var pending: [(node: NodeID, id: RequestID, commit: LogIndex)] = []
    for read in reads {
      guard read.node == node.id, let outcome = node.reads[read.id] else {
        pending.append(read)
        continue
      }
      if case .ready(let index) = outcome, index < read.commit {
        recordViolation(
          "stale read on node \(node.id): read index \(index), commit index \(read.commit)")
      }
    }
    reads = pending
  }
}
