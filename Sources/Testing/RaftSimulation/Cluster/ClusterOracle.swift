import LogBuffers
import LogFormat
import Raft
import RaftNode

/// Checks cluster-wide safety properties after every step of every node.
///
/// The properties are those in figure 3 of the Raft paper, plus durability, proposal atomicity and
/// read linearizability. Checks are incremental, so the cost per step does not grow during a run.
struct ClusterOracle {
  /// A description of the first violation, if any.
  private(set) var finding: String?
  private var leaders: [Term: NodeID] = [:]
  /// The term of the node that first reported the highest commit index.
  private var commitTerm: Term = 0
  /// The term of each committed entry, starting at index 1.
  private(set) var committed: [Term] = []
  /// The state machine hash after each entry, taken from the first node that applied the entry.
  private var chains: [UInt64] = []
  /// The payload checksum of each applied entry, starting at index 1.
  private var payloads: [UInt32] = []
  private var proposals: Set<ProposalTag> = []
  /// The tag that must be applied next, or `nil` between proposals.
  private var following: ProposalTag?
  /// The tags of rejected proposals, which must never be applied.
  private var refused: Set<ProposalTag> = []
  /// The payload checksum of each entry that was acknowledged to a client.
  private var acknowledged: [LogIndex: UInt32] = [:]
  private(set) var acknowledgements = 0
  /// Each leader's term and last index, used to check the Leader Append-Only property.
  private var leading: [NodeID: (term: Term, last: LogIndex)] = [:]
  private var commits: [NodeID: LogIndex] = [:]
  /// The index of the latest configuration known to be committed.
  private var configurationCommit: LogIndex = 0
  /// Each node's active configuration. For a leader, the list starts at its last committed
  /// configuration.
  private var deciding: [NodeID: [ConfigurationEntry]] = [:]
  /// The cluster's commit index when each pending read started.
  private var reads: [ReadKey: LogIndex] = [:]
  /// The first index and preceding term of each term's entries. All logs must agree on them.
  private var beginnings: [Term: Beginning] = [:]
  /// The term of each node's last entry at the previous check.
  private var lastTerms: [NodeID: Term] = [:]

  private struct Beginning: Hashable {
    var index: LogIndex
    var previous: Term
  }

  struct ReadKey: Hashable {
    var node: NodeID
    var life: Int
    var read: RequestID
  }

  /// The highest commit index reported by any node.
  var commit: LogIndex { LogIndex(committed.count) }

  mutating func find(_ message: String) { if finding == nil { finding = message } }

  // MARK: Node state

  mutating func look(at member: SimulatedMember, in cluster: Cluster) {
    let (last, index) = (member.glance.last, member.glance.commit)
    if member.glance.role == .leader {
      let term = member.glance.term
      if let before = leading[member.id], before.term == term, last.index < before.last {
        find("leader \(member.id) truncated its log from index \(before.last) to \(last.index)")
      }
      leading[member.id] = (term, last.index)
    }
    if lastTerms[member.id] != last.term { lookAtBeginnings(of: member) }
    defer { noteConfiguration(of: member) }
    lookAtConfiguration(of: member)
    guard index != commits[member.id] else { return }
    commits[member.id] = index
    let terms = member.node.logTerms
    if index <= commit {
      if let term = terms.term(at: index), index > 0, term != committed[Int(index) - 1] {
        find("node \(member.id) committed a conflicting entry at index \(index), term \(term)")
      }
      return
    }
    lookAtCommit(index, terms, of: member, in: cluster)
  }

  /// Checks the Log Matching property: in every log, a term's entries must start at the same index
  /// and follow the same term.
  private mutating func lookAtBeginnings(of member: SimulatedMember) {
    lastTerms[member.id] = member.glance.last.term
    let terms = member.node.logTerms
    for (i, run) in terms.runs.enumerated() {
      // Compaction may have removed the start of the log's first term.
      guard i > 0 || terms.firstIndex == 1 else { continue }
      let start = Beginning(
        index: run.firstIndex, previous: i > 0 ? terms.runs[i - 1].term : 0)
      if let known = beginnings.updateValue(start, forKey: run.term), known != start {
        find("node \(member.id) violates Log Matching at the first entry of term \(run.term)")
      }
    }
  }

  /// Records a configuration change. On a leader, the new quorums must intersect those of every
  /// configuration that may still be in use.
  private mutating func noteConfiguration(of member: SimulatedMember) {
    let index = member.glance.configurationIndex
    let known = deciding[member.id] ?? []
    guard known.last?.index != index else { return }
    let entry = member.node.status.configuration
    guard member.glance.role == .leader else { return deciding[member.id] = [entry] }
    let start = known.lastIndex { $0.index <= member.glance.commit } ?? 0
    let inUse = Array(known[start...])
    for previous in inUse where !overlap(previous.configuration, entry.configuration) {
      find("node \(member.id) changed from \(previous) to \(entry), which allows disjoint quorums")
    }
    deciding[member.id] = inUse + [entry]
  }

  /// Discards a node's recorded configurations after a truncation or snapshot installation, which
  /// may put a different configuration at the same index.
  mutating func forgetConfiguration(of id: NodeID) { deciding[id] = nil }

  /// Returns whether every quorum of `first` intersects every quorum of `second` (Raft paper,
  /// section 6).
  private func overlap(_ first: Configuration, _ second: Configuration) -> Bool {
    let ids = Array(Set((first.members + second.members).map(\.id))).sorted()
    return (0..<1 << ids.count).allSatisfy { (subset: Int) in
      func isInSubset(_ id: NodeID) -> Bool { subset >> ids.firstIndex(of: id)! & 1 == 1 }
      return first.quorum.result { isInSubset($0) ? true : nil } != .won
        || second.quorum.result { isInSubset($0) ? nil : true } != .won
    }
  }

  /// Checks that a node's active configuration is no older than the last one it has committed.
  private mutating func lookAtConfiguration(of member: SimulatedMember) {
    let (index, commit) = (member.glance.configurationIndex, member.glance.commit)
    if index <= commit { configurationCommit = max(configurationCommit, index) }
    if commit >= configurationCommit, index < configurationCommit {
      find(
        "node \(member.id) uses the configuration at index \(index), "
          + "but has committed a newer one at index \(configurationCommit)")
    }
  }

  /// Records newly committed entries and checks that they are durable on a quorum (Raft paper,
  /// sections 5.3 and 5.4.2).
  private mutating func lookAtCommit(
    _ index: LogIndex, _ terms: TermTable, of member: SimulatedMember, in cluster: Cluster
  ) {
    let status = member.node.status
    let term = terms.term(at: index)!
    let previousCommit = commit
    commitTerm = member.node.term
    if let first = terms.term(at: previousCommit + 1), first < commitTerm {
      cluster.report.reach(.earlierTermCommitted)
    }
    for i in previousCommit + 1...index { committed.append(terms.term(at: i) ?? 0) }
    // If the configuration changed in this step, the previous one may have committed the entry.
    let configurations =
      [status.configuration.configuration]
      + (deciding[member.id]?.last.map { [$0.configuration] } ?? [])
    let isOnQuorum = configurations.contains { configuration in
      configuration.quorum.result {
        cluster.member($0).held(index, of: term, before: commitTerm) ? true : nil
      } == .won
    }
    if !isOnQuorum {
      find(
        "node \(member.id) committed entry \(index) of term \(term) "
          + "before it was durable on a quorum")
    }
  }

  /// Checks the Election Safety and Leader Completeness properties for a new leader.
  mutating func began(_ term: Term, leader id: NodeID, _ terms: TermTable) {
    if let other = leaders.updateValue(id, forKey: term), other != id {
      find("nodes \(other) and \(id) were both elected in term \(term)")
    }
    leading[id] = nil
    // Given Log Matching, it is enough to check the last committed entry. A leader elected in an
    // older term by delayed votes is exempt, because it cannot commit anything.
    if term > commitTerm, commit >= terms.firstIndex, terms.term(at: commit) != committed.last! {
      find("node \(id) was elected in term \(term) without committed entry \(commit)")
    }
  }

  mutating func stopped(_ id: NodeID) {
    leading[id] = nil
    commits[id] = nil
    deciding[id] = nil
    lastTerms[id] = nil
  }

  // MARK: Entries

  /// Checks the State Machine Safety property for an entry that a node has just applied.
  mutating func applied(_ entry: Entry, _ machine: SimulatedMachine, by id: NodeID) {
    let i = Int(entry.index) - 1
    if entry.index > commit { find("node \(id) applied entry \(entry.index) beyond commit index \(commit)") }
    if i < chains.count {
      if chains[i] != machine.chain { find("state of node \(id) diverged at index \(entry.index)") }
      return
    }
    guard i == chains.count else {
      return find("node \(id) applied entry \(entry.index) before any node applied its predecessor")
    }
    chains.append(machine.chain)
    payloads.append(entry.checksum)
    lookForProposal(entry)
    check(entry.index)
  }

  private mutating func lookForProposal(_ entry: Entry) {
    let tag = entry.kind == .data ? try? ProposalTag(of: entry.payload) : nil
    if let tag, !proposals.insert(tag).inserted || refused.contains(tag) {
      find("entry \(entry.index) belongs to a duplicated or rejected proposal")
    }
    if following == nil ? tag?.isFirst == false : tag != following {
      find("a proposal was only partially committed: unexpected entry at index \(entry.index)")
    }
    following = tag?.next
  }

  /// Checks that a state restored from a snapshot matches the state recorded for its index.
  mutating func restored(_ machine: SimulatedMachine, by id: NodeID) {
    let i = Int(machine.applied) - 1
    if i >= chains.count || (i >= 0 && chains[i] != machine.chain) {
      find("node \(id) restored an incorrect state at index \(machine.applied)")
    }
  }

  mutating func acknowledged(_ entries: [ProposedEntry], through last: LogIndex) {
    acknowledgements += 1
    for (i, entry) in entries.enumerated() {
      let index = last + LogIndex(i + 1) - LogIndex(entries.count)
      if acknowledged.updateValue(entry.checksum, forKey: index) != nil {
        find("two proposals were acknowledged at index \(index)")
      }
      check(index)
    }
  }

  /// Checks that an entry acknowledged to a client is committed.
  mutating func isDone(_ position: LogPosition) {
    if position.index > commit || committed[Int(position.index) - 1] != position.term {
      find("entry \(position) was acknowledged but is not committed (commit index \(commit))")
    }
  }

  /// Records a rejected proposal and checks that none of its entries was applied.
  mutating func refused(_ entries: [ProposedEntry]) {
    for entry in entries where !refused.insert(entry.tag).inserted || proposals.contains(entry.tag)
    {
      find("a rejected proposal was already applied or rejected")
    }
  }

  private mutating func check(_ index: LogIndex) {
    guard let checksum = acknowledged[index], Int(index) <= payloads.count,
      payloads[Int(index) - 1] != checksum
    else { return }
    find("the entry applied at index \(index) differs from the acknowledged entry")
  }

  // MARK: Reads

  mutating func began(_ read: ReadKey) { reads[read] = commit }

  /// Checks that a read sees every entry that was committed before the read started.
  mutating func isReady(_ read: ReadKey, at index: LogIndex) {
    guard let commitAtStart = reads.removeValue(forKey: read) else {
      return find(
        "node \(read.node) completed read \(read.read.rawValue), which is not pending")
    }
    if index < commitAtStart {
      find("stale read on node \(read.node): read index \(index), expected at least \(commitAtStart)")
    }
  }

  mutating func failed(_ read: ReadKey) { reads[read] = nil }

  // MARK: Messages

  /// Checks that the term, vote or match index in an outgoing message is durable (Raft paper,
  /// sections 5.1 to 5.3).
  mutating func look(leaving envelope: Envelope, of member: SimulatedMember) {
    let state = member.node.durableState
    if envelope.term > state.term {
      find("node \(member.id) sent term \(envelope.term), but its durable term is \(state.term)")
    }
    switch envelope.message {
    case .voteReply(let reply) where reply.isGranted:
      // One write may release votes from several terms. The disk records only the latest vote.
      if state.term <= reply.term, state != HardState(term: reply.term, vote: envelope.to) {
        find("node \(member.id) granted a vote before it was durable")
      }
    case .appendReply(let reply):
      if case .matched(let index) = reply.result, index > member.node.durableIndex {
        find("node \(member.id) acknowledged entry \(index) before it was durable")
      }
    default: break
    }
  }
}

extension SimulatedMember {
  /// Returns whether the leader of `leaderTerm` may count this member as storing the entry.
  ///
  /// The entry must be durable. A lost entry still counts if the member had reached `leaderTerm`
  /// before the loss, because the member may have acknowledged the entry to that leader.
  func held(_ index: LogIndex, of term: Term, before leaderTerm: Term) -> Bool {
    if durable.holds(index, of: term) { return true }
    guard let lost, leaderTerm <= lost.hardState.term else { return false }
    return lost.holds(index, of: term)
  }
}
