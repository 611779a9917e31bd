import LogBuffers
import LogFormat
import Raft
import RaftNode

/// Checks cluster-wide safety properties after every step of every node.
///
/// - The safety properties in figure 3 of the Raft paper hold.
/// - Committed entries are durable on a quorum, and no message precedes the write that it needs.
/// - Acknowledged proposals match the applied entries.
/// - No proposal appears in the log partially, twice, or after being rejected.
/// - A conditional proposal commits only if the previous application entry has the expected index.
/// - Reads are linearizable.
///
/// The checks are incremental: the oracle remembers what it has verified instead of comparing
/// entire logs after each step.
struct ClusterOracle {
  /// A description of the first violation, if any.
  private(set) var violation: String?
  private var leaders: [Term: NodeID] = [:]
  /// The term in which the cluster's commit index (`commit`) last advanced.
  private var commitTerm: Term = 0
  /// The term of each committed entry, starting at index 1.
  private(set) var committedTerms: [Term] = []
  /// The state machine hash after each entry, taken from the first node that applied the entry.
  private var chainHashes: [UInt64] = []
  /// The payload checksum of each applied entry, starting at index 1.
  private var appliedChecksums: [UInt32] = []
  /// The configuration at the last entry that any node has applied.
  var appliedConfiguration = Configuration()
  /// The start of the retained range after the last entry that any node has applied.
  private(set) var startIndex: LogIndex = 1
  /// The last applied entry of kind `data`.
  private var lastDataIndex: LogIndex = 0
  /// The options of each unapplied proposal, by its first tag.
  private var proposalOptions: [ProposalTag: ProposalOptions] = [:]
  private var appliedTags: Set<ProposalTag> = []
  /// The tag that must be applied next, or `nil` between proposals.
  private var expectedTag: ProposalTag?
  /// The tags of rejected proposals, which must never be applied.
  private var rejectedTags: Set<ProposalTag> = []
  /// The payload checksum of each entry that was acknowledged to a client.
  private var acknowledged: [LogIndex: UInt32] = [:]
  private(set) var acknowledgements = 0
  /// Each leader's term and last index, used to check the Leader Append-Only property.
  private var leaderLogEnds: [NodeID: (term: Term, last: LogIndex)] = [:]
  private var commits: [NodeID: LogIndex] = [:]
  /// The indices of the configurations known to be committed, in ascending order.
  private var configurationCommits: [LogIndex] = [0]
  /// Each node's configurations, ending with the active one. A leader's list also has the earlier
  /// configurations that may still be in use.
  private var recentConfigurations: [NodeID: [ConfigurationEntry]] = [:]
  /// The cluster's commit index when each pending read started.
  private var reads: [ReadKey: LogIndex] = [:]
  /// For each term, the index of its first entry and the term of the preceding entry. All logs must
  /// agree on these values.
  private var termStarts: [Term: TermStart] = [:]
  /// The term of each node's last entry at the previous check.
  private var lastTerms: [NodeID: Term] = [:]

  private struct TermStart: Hashable {
    var index: LogIndex
    var previousTerm: Term
  }

  struct ReadKey: Hashable {
    var node: NodeID
    var boot: Int
    var read: RequestID
  }

  /// The highest commit index reported by any node.
  var commit: LogIndex { LogIndex(committedTerms.count) }

  mutating func recordViolation(_ message: String) { if violation == nil { violation = message } }

  // MARK: Node state

  mutating func check(_ member: SimulatedMember, in cluster: Cluster) {
    let (last, index) = (member.observation.last, member.observation.commit)
    if member.observation.role == .leader {
      let term = member.observation.term
      if let before = leaderLogEnds[member.id], before.term == term, last.index < before.last {
        recordViolation(
          "leader \(member.id) truncated its log from index \(before.last) to \(last.index)")
      }
      leaderLogEnds[member.id] = (term, last.index)
    }
    if lastTerms[member.id] != last.term { checkLogMatching(of: member) }
    defer { recordConfiguration(of: member) }
    checkConfiguration(of: member)
    guard index != commits[member.id] else { return }
    commits[member.id] = index
    let terms = member.node.coreTerms
    if index <= commit {
      if let term = terms.term(at: index), index > 0, term != committedTerms[Int(index) - 1] {
        recordViolation(
          "node \(member.id) committed a conflicting entry at index \(index), term \(term)")
      }
      return
    }
    checkCommit(index, terms, of: member, in: cluster)
  }

  /// Checks the Log Matching property: all logs must agree on the index of each term's first entry,
  /// and on the term of the preceding entry.
  private mutating func checkLogMatching(of member: SimulatedMember) {
    lastTerms[member.id] = member.observation.last.term
    let terms = member.node.coreTerms
    for (i, run) in terms.runs.enumerated() {
      // Compaction may have removed the start of the log's first term.
      guard i > 0 || terms.firstIndex == 1 else { continue }
      let start = TermStart(
        index: run.firstIndex, previousTerm: i > 0 ? terms.runs[i - 1].term : 0)
      if let known = termStarts.updateValue(start, forKey: run.term), known != start {
        recordViolation(
          "node \(member.id) violates Log Matching at the first entry of term \(run.term)")
      }
    }
  }

  /// Records the member's active configuration if it has changed. If the member is the leader, also
  /// checks that each quorum of the new configuration intersects each quorum of the earlier
  /// configurations that may still be in use.
  private mutating func recordConfiguration(of member: SimulatedMember) {
    let index = member.observation.configurationIndex
    let known = recentConfigurations[member.id] ?? []
    // A node that has lost its initial configuration restores it at the same index.
    guard known.last?.index != index || known.last?.configuration.members.isEmpty == true else {
      return
    }
    let entry = member.node.status.configuration
    guard member.observation.role == .leader else {
      return recentConfigurations[member.id] = [entry]
    }
    let start = known.lastIndex { $0.index <= member.observation.commit } ?? 0
    let inUse = Array(known[start...])
    for previous in inUse where !quorumsIntersect(previous.configuration, entry.configuration) {
      recordViolation(
        "node \(member.id) changed from \(previous) to \(entry), which allows disjoint quorums")
    }
    recentConfigurations[member.id] = inUse + [entry]
  }

  /// Discards a node's recorded configurations after a truncation or snapshot installation, which
  /// may put a different configuration at the same index.
  mutating func resetConfigurations(of id: NodeID) { recentConfigurations[id] = nil }

  /// Returns whether every quorum of `first` intersects every quorum of `second` (Raft paper,
  /// section 6).
  private func quorumsIntersect(_ first: Configuration, _ second: Configuration) -> Bool {
    let ids = Array(Set((first.members + second.members).map(\.id))).sorted()
    return (0..<1 << ids.count).allSatisfy { (subset: Int) in
      func isInSubset(_ id: NodeID) -> Bool { subset >> ids.firstIndex(of: id)! & 1 == 1 }
      return first.quorum.voteResult { isInSubset($0) ? true : nil } != .won
        || second.quorum.voteResult { isInSubset($0) ? nil : true } != .won
    }
  }

  /// Checks that no configuration between a node's own and its commit index has been committed.
  private mutating func checkConfiguration(of member: SimulatedMember) {
    let (index, commit) = (member.observation.configurationIndex, member.observation.commit)
    if index <= commit, index > configurationCommits.last! { configurationCommits.append(index) }
    let configurationCommit = configurationCommits.last { $0 <= commit }!
    if index < configurationCommit {
      // A damaged node may be unable to read the entry. It must not campaign until it can.
      let isPassive = [.follower, .halted].contains(member.observation.role)
      if isPassive, member.damage != nil, member.node.hasUnknownConfiguration { return }
      recordViolation(
        "node \(member.id) uses the configuration at index \(index), "
          + "but has committed a newer one at index \(configurationCommit)")
    }
  }

  /// Records newly committed entries and checks that they are durable on a quorum (Raft paper,
  /// sections 5.3 and 5.4.2).
  private mutating func checkCommit(
    _ index: LogIndex, _ terms: TermTable, of member: SimulatedMember, in cluster: Cluster
  ) {
    let status = member.node.status
    let term = terms.term(at: index)!
    let previousCommit = commit
    commitTerm = member.node.term
    if let first = terms.term(at: previousCommit + 1), first < commitTerm {
      cluster.report.reach(.earlierTermCommitted)
    }
    for i in previousCommit + 1...index { committedTerms.append(terms.term(at: i) ?? 0) }
    // If the configuration changed in this step, the leader may have committed the entry with a
    // quorum of the previous configuration.
    let configurations =
      [status.configuration.configuration]
      + (recentConfigurations[member.id]?.last.map { [$0.configuration] } ?? [])
    let isOnQuorum = configurations.contains { configuration in
      configuration.quorum.voteResult {
        cluster.member($0).countsTowardQuorum(index, term: term, leaderTerm: commitTerm)
          ? true : nil
      } == .won
    }
    if !isOnQuorum {
      recordViolation(
        "node \(member.id) committed entry \(index) of term \(term) "
          + "before it was durable on a quorum")
    }
  }

  /// Checks the Election Safety and Leader Completeness properties for a new leader.
  mutating func checkElection(_ term: Term, leader id: NodeID, _ terms: TermTable) {
    if let other = leaders.updateValue(id, forKey: term), other != id {
      recordViolation("nodes \(other) and \(id) were both elected in term \(term)")
    }
    leaderLogEnds[id] = nil
    // Given Log Matching, it is enough to check the last committed entry. Delayed votes can elect a
    // leader in a term before `commitTerm`. That leader may lack the entry, which is safe because
    // it cannot commit anything.
    if term > commitTerm, commit >= terms.firstIndex, terms.term(at: commit) != committedTerms.last!
    {
      recordViolation("node \(id) was elected in term \(term) without committed entry \(commit)")
    }
  }

  mutating func recordStop(_ id: NodeID) {
    leaderLogEnds[id] = nil
    commits[id] = nil
    recentConfigurations[id] = nil
    lastTerms[id] = nil
  }

  // MARK: Entries

  /// Checks the State Machine Safety property for an entry that a node has just applied.
  mutating func checkApplied(_ entry: Entry, _ machine: SimulatedStateMachine, by id: NodeID) {
    let i = Int(entry.index) - 1
    if entry.index > commit {
      recordViolation("node \(id) applied entry \(entry.index) beyond commit index \(commit)")
    }
    if i < chainHashes.count {
      if chainHashes[i] != machine.chainHash {
        recordViolation("state of node \(id) diverged at index \(entry.index)")
      }
      return
    }
    guard i == chainHashes.count else {
      return recordViolation(
        "node \(id) applied entry \(entry.index) before any node applied its predecessor")
    }
    chainHashes.append(machine.chainHash)
    appliedChecksums.append(entry.checksum)
    if entry.kind == .configuration,
      let configuration = try? Configuration(decoding: entry.payload.span)
    {
      appliedConfiguration = configuration
    }
    checkProposal(entry)
    lastDataIndex = machine.lastDataIndex
    startIndex = machine.firstRetained ?? startIndex
    checkAcknowledgedPayload(entry.index)
  }

  private mutating func checkProposal(_ entry: Entry) {
    let isProposed = entry.kind == .data || entry.kind == .control
    let tag = isProposed ? try? ProposalTag(of: entry.payload) : nil
    if let tag, let options = proposalOptions.removeValue(forKey: tag) {
      if entry.kind != options.kind {
        recordViolation("entry \(entry.index) has kind \(entry.kind), expected \(options.kind)")
      }
      if let expected = options.expectedLastIndex, expected != lastDataIndex {
        recordViolation(
          "entry \(entry.index) was conditional on last index \(expected), "
            + "but follows application entry \(lastDataIndex)")
      }
    }
    if let tag, !appliedTags.insert(tag).inserted || rejectedTags.contains(tag) {
      recordViolation("entry \(entry.index) belongs to a duplicated or rejected proposal")
    }
    if expectedTag == nil ? tag?.isFirst == false : tag != expectedTag {
      recordViolation(
        "a proposal was only partially committed: unexpected entry at index \(entry.index)")
    }
    expectedTag = tag?.next
  }

  /// Checks that a state restored from a snapshot matches the state recorded for its index.
  mutating func checkRestored(_ machine: SimulatedStateMachine, by id: NodeID) {
    let i = Int(machine.applied) - 1
    if i >= chainHashes.count || (i >= 0 && chainHashes[i] != machine.chainHash) {
      recordViolation("node \(id) restored an incorrect state at index \(machine.applied)")
    }
  }

  /// Checks that an entry read from a node's disk is the one that was applied at its index.
  mutating func checkRetained(_ entry: Entry, on id: NodeID) {
    let i = Int(entry.index) - 1
    if entry.term != committedTerms[i] || CRC32C.checksum(entry.payload.span) != appliedChecksums[i]
    {
      recordViolation("retained entry \(entry.index) of node \(id) differs from the applied entry")
    }
  }

  mutating func recordProposal(_ entries: [ProposedEntry], _ options: ProposalOptions) {
    proposalOptions[entries[0].tag] = options
  }

  func isRejected(_ tag: ProposalTag) -> Bool { rejectedTags.contains(tag) }

  mutating func recordAcknowledgement(_ entries: [ProposedEntry], through last: LogIndex) {
    acknowledgements += 1
    for (i, entry) in entries.enumerated() {
      let index = last + LogIndex(i + 1) - LogIndex(entries.count)
      if acknowledged.updateValue(entry.checksum, forKey: index) != nil {
        recordViolation("two proposals were acknowledged at index \(index)")
      }
      checkAcknowledgedPayload(index)
    }
  }

  /// Checks that an entry acknowledged to a client is committed.
  mutating func checkCommitted(_ position: LogPosition) {
    if position.index > commit || committedTerms[Int(position.index) - 1] != position.term {
      recordViolation(
        "entry \(position) was acknowledged but is not committed (commit index \(commit))")
    }
  }

  /// Records a rejected proposal and checks that none of its entries was applied.
  mutating func recordRejection(_ entries: [ProposedEntry]) {
    for entry in entries
    where !rejectedTags.insert(entry.tag).inserted || appliedTags.contains(entry.tag) {
      recordViolation("a proposal was rejected twice or after it was applied")
    }
  }

  private mutating func checkAcknowledgedPayload(_ index: LogIndex) {
    guard let checksum = acknowledged[index], Int(index) <= appliedChecksums.count,
      appliedChecksums[Int(index) - 1] != checksum
    else { return }
    recordViolation("the entry applied at index \(index) differs from the acknowledged entry")
  }

  // MARK: Reads

  mutating func recordReadStart(_ read: ReadKey) { reads[read] = commit }

  /// Checks that a read sees every entry that was committed before the read started.
  mutating func checkRead(_ read: ReadKey, at index: LogIndex) {
    guard let commitAtStart = reads.removeValue(forKey: read) else {
      return recordViolation(
        "node \(read.node) completed read \(read.read.rawValue), which is not pending")
    }
    if index < commitAtStart {
      recordViolation(
        "stale read on node \(read.node): read index \(index), expected at least \(commitAtStart)")
    }
  }

  mutating func recordReadFailure(_ read: ReadKey) { reads[read] = nil }

  // MARK: Messages

  /// Checks that the term, vote or match index in an outgoing message is durable (Raft paper,
  /// sections 5.1 to 5.3).
  mutating func checkDurability(of envelope: Envelope, from member: SimulatedMember) {
    let state = member.node.durableState
    if envelope.term > state.term {
      recordViolation(
        "node \(member.id) sent term \(envelope.term), but its durable term is \(state.term)")
    }
    switch envelope.message {
    case .voteReply(let reply) where reply.isGranted:
      // Skip the check if the disk already has a later term. A node can vote in several terms
      // before its hard state is written. That write stores only the latest vote, but the replies
      // for all of those terms are sent when it completes.
      if state.term <= reply.term, state != HardState(term: reply.term, vote: envelope.to) {
        recordViolation("node \(member.id) granted a vote before it was durable")
      }
    case .appendReply(let reply):
      if case .matched(let index) = reply.result, index > member.node.durableIndex {
        recordViolation("node \(member.id) acknowledged entry \(index) before it was durable")
      }
    default: break
    }
  }
}

extension SimulatedMember {
  /// Returns whether the leader of `leaderTerm` may count this member as storing the entry.
  ///
  /// The member counts if its copy of the entry is durable or was compacted. A member that has lost
  /// the entry also counts if it had reached `leaderTerm` before the loss, because it may have
  /// acknowledged the entry to that leader.
  func countsTowardQuorum(_ index: LogIndex, term: Term, leaderTerm: Term) -> Bool {
    if durableLog.contains(index, term: term) { return true }
    return statesBeforeLoss.contains {
      leaderTerm <= $0.hardState.term && $0.contains(index, term: term)
    }
  }
}
