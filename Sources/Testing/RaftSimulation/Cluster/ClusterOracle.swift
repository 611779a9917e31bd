// ClusterOracle: what must hold for the group as a whole, after each step of anybody (Raft figure 3, and
// what this project promises).
//
// What must always hold: it looks only at what changed, so that a long history costs no more a step than a
// short one.

import LogBuffers
import LogFormat
import Raft
import RaftNode

struct ClusterOracle {
  /// What is wrong; nil while nothing is. The first finding stays.
  private(set) var finding: String?
  /// Who led each term.
  private var leaders: [Term: NodeID] = [:]
  /// The term of whoever was the first to know that the last one was committed.
  private var commitTerm: Term = 0
  /// The terms of all entries that somebody knew to be committed.
  private(set) var committed: [Term] = []
  /// The state after each entry, as the first one had it that applied it.
  private var chains: [UInt64] = []
  /// Checksums of the payloads that were applied.
  private var payloads: [UInt32] = []
  /// The proposed entries that were applied.
  private var proposals: Set<ProposalTag> = []
  /// What has to be applied next; nil where no proposal is half applied.
  private var following: ProposalTag?
  /// Entries of which it was said that they were not taken.
  private var refused: Set<ProposalTag> = []
  /// Payloads that were acknowledged, by index.
  private var acknowledged: [LogIndex: UInt32] = [:]
  private(set) var acknowledgements = 0
  /// The last entry of a leader's log.
  private var leading: [NodeID: (term: Term, last: LogIndex)] = [:]
  private var commits: [NodeID: LogIndex] = [:]
  /// The last configuration that is known to be committed.
  private var configurationCommit: LogIndex = 0
  /// The configurations of each node: the last one that it knows to be committed, and those since.
  private var deciding: [NodeID: [ConfigurationEntry]] = [:]
  private var reads: [ReadKey: LogIndex] = [:]
  /// Where the entries of a term begin, and the term before them: in every log that has some ("Log Matching").
  private var beginnings: [Term: Beginning] = [:]
  /// The term of each node's last entry when it was looked at last.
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

  /// The last entry that somebody knew to be committed.
  var commit: LogIndex { LogIndex(committed.count) }

  mutating func find(_ what: String) { if finding == nil { finding = what } }

  // MARK: After a step

  mutating func look(at member: SimulatedMember, in cluster: Cluster) {
    let (last, index) = (member.glance.last, member.glance.commit)
    if member.glance.role == .leader {
      let term = member.glance.term
      if let before = leading[member.id], before.term == term, last.index < before.last {
        find("the leader, node \(member.id), cut its log from \(before.last) to \(last.index)")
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
        find("node \(member.id) has committed entry \(index) of term \(term), and others another")
      }
      return
    }
    lookAtCommit(index, terms, of: member, in: cluster)
  }

  /// Whoever has an entry of a term has all that its leader had before: from there on, and so back to the first entry.
  private mutating func lookAtBeginnings(of member: SimulatedMember) {
    lastTerms[member.id] = member.glance.last.term
    let terms = member.node.logTerms
    for (i, run) in terms.runs.enumerated() {
      // What the log begins with may have begun earlier.
      guard i > 0 || terms.firstIndex == 1 else { continue }
      let beginning = Beginning(
        index: run.firstIndex, previous: i > 0 ? terms.runs[i - 1].term : 0)
      if let known = beginnings.updateValue(beginning, forKey: run.term), known != beginning {
        find("the entries of term \(run.term) begin elsewhere in the log of node \(member.id)")
      }
    }
  }

  private mutating func noteConfiguration(of member: SimulatedMember) {
    let index = member.glance.configurationIndex
    let known = deciding[member.id] ?? []
    guard known.last?.index != index else { return }
    let entry = member.node.status.configuration
    guard member.glance.role == .leader else { return deciding[member.id] = [entry] }
    let start = known.lastIndex { $0.index <= member.glance.commit } ?? 0
    let open = Array(known[start...])
    for before in open where !overlap(before.configuration, entry.configuration) {
      find("node \(member.id) goes from \(before) to \(entry), which may decide without it")
    }
    deciding[member.id] = open + [entry]
  }

  /// Another one may stand where the last one did.
  mutating func forgetConfiguration(of id: NodeID) { deciding[id] = nil }

  /// True if no two quorums, one of each, have nobody in common (section 6).
  private func overlap(_ one: Configuration, _ other: Configuration) -> Bool {
    let ids = Array(Set((one.members + other.members).map(\.id))).sorted()
    return (0..<1 << ids.count).allSatisfy { (set: Int) in
      func isIn(_ id: NodeID) -> Bool { set >> ids.firstIndex(of: id)! & 1 == 1 }
      return one.quorum.result { isIn($0) ? true : nil } != .won
        || other.quorum.result { isIn($0) ? nil : true } != .won
    }
  }

  /// Whoever knows a configuration to be committed has it in force, or a later one.
  private mutating func lookAtConfiguration(of member: SimulatedMember) {
    let (index, commit) = (member.glance.configurationIndex, member.glance.commit)
    if index <= commit { configurationCommit = max(configurationCommit, index) }
    if commit >= configurationCommit, index < configurationCommit {
      find(
        "node \(member.id) has the configuration of \(index), not that of \(configurationCommit)")
    }
  }

  /// An entry is committed only once it is on the disks of a quorum (section 5.3; 5.4.2).
  private mutating func lookAtCommit(
    _ index: LogIndex, _ terms: TermTable, of member: SimulatedMember, in cluster: Cluster
  ) {
    let status = member.node.status
    let term = terms.term(at: index)!
    let before = commit
    commitTerm = member.node.term
    if let first = terms.term(at: before + 1), first < commitTerm {
      cluster.report.reach(.earlierTermCommitted)
    }
    for i in before + 1...index { committed.append(terms.term(at: i) ?? 0) }
    // A change may be in the very step: then those who decided are the ones of before.
    let sets =
      [status.configuration.configuration]
      + (deciding[member.id]?.last.map { [$0.configuration] } ?? [])
    let isOnQuorum = sets.contains { set in
      set.quorum.result {
        cluster.member($0).held(index, of: term, before: commitTerm) ? true : nil
      } == .won
    }
    if !isOnQuorum {
      find(
        "entry \(index) of term \(term) was committed by node \(member.id), and is not on the disks of a "
          + "quorum")
    }
  }

  mutating func began(_ term: Term, leader id: NodeID, _ terms: TermTable) {
    if let other = leaders.updateValue(id, forKey: term), other != id {
      find("nodes \(other) and \(id) both lead term \(term)")
    }
    leading[id] = nil
    // Leader completeness: with log matching, the last one says it for all. One that was elected for an
    // earlier term may come late, and commits nothing.
    if term > commitTerm, commit >= terms.firstIndex, terms.term(at: commit) != committed.last! {
      find("node \(id) leads term \(term) without entry \(commit), which is committed")
    }
  }

  mutating func stopped(_ id: NodeID) {
    leading[id] = nil
    commits[id] = nil
    deciding[id] = nil
    lastTerms[id] = nil
  }

  // MARK: Entries

  mutating func applied(_ entry: Entry, _ machine: SimulatedMachine, by id: NodeID) {
    let i = Int(entry.index) - 1
    if entry.index > commit { find("node \(id) applied entry \(entry.index), of \(commit)") }
    if i < chains.count {
      if chains[i] != machine.chain { find("node \(id) applied something else at \(entry.index)") }
      return
    }
    guard i == chains.count else {
      return find("node \(id) applied entry \(entry.index), and nobody the one before")
    }
    chains.append(machine.chain)
    payloads.append(entry.checksum)
    lookForProposal(entry)
    check(entry.index)
  }

  private mutating func lookForProposal(_ entry: Entry) {
    let tag = entry.kind == .data ? try? ProposalTag(of: entry.payload) : nil
    if let tag, !proposals.insert(tag).inserted || refused.contains(tag) {
      find("the proposal of entry \(entry.index) is in the log twice, or was refused")
    }
    if following == nil ? tag?.isFirst == false : tag != following {
      find("a proposal is in the log in part: entry \(entry.index) is not what belongs there")
    }
    following = tag?.next
  }

  /// A state machine was restored: it is what the others had at that entry.
  mutating func restored(_ machine: SimulatedMachine, by id: NodeID) {
    let i = Int(machine.applied) - 1
    if i >= chains.count || (i >= 0 && chains[i] != machine.chain) {
      find("node \(id) restored another state at \(machine.applied)")
    }
  }

  mutating func acknowledged(_ entries: [ProposedEntry], through last: LogIndex) {
    acknowledgements += 1
    for (i, entry) in entries.enumerated() {
      let index = last + LogIndex(i + 1) - LogIndex(entries.count)
      if acknowledged.updateValue(entry.checksum, forKey: index) != nil {
        find("two proposals were acknowledged at \(index)")
      }
      check(index)
    }
  }

  /// Whoever asked was told that this entry is committed.
  mutating func isDone(_ position: LogPosition) {
    if position.index > commit || committed[Int(position.index) - 1] != position.term {
      find("\(position) was acknowledged, and is not committed (up to \(commit))")
    }
  }

  /// Whoever asked was told that nothing was done, and nothing will be.
  mutating func refused(_ entries: [ProposedEntry]) {
    for entry in entries where !refused.insert(entry.tag).inserted || proposals.contains(entry.tag)
    {
      find("a proposal was refused, and is in the log")
    }
  }

  private mutating func check(_ index: LogIndex) {
    guard let payload = acknowledged[index], Int(index) <= payloads.count,
      payloads[Int(index) - 1] != payload
    else { return }
    find("entry \(index) is not the one that was acknowledged")
  }

  // MARK: Reads

  mutating func began(_ read: ReadKey) { reads[read] = commit }

  mutating func isReady(_ read: ReadKey, at index: LogIndex) {
    guard let before = reads.removeValue(forKey: read) else {
      return find(
        "read \(read.read.rawValue) of node \(read.node) was answered twice, or never asked")
    }
    if index < before {
      find("node \(read.node) reads at \(index), and \(before) was committed before it was asked")
    }
  }

  mutating func failed(_ read: ReadKey) { reads[read] = nil }

  // MARK: Messages

  /// Nothing is said that a crash could make untrue (sections 5.1 to 5.3).
  mutating func look(leaving envelope: Envelope, of member: SimulatedMember) {
    let state = member.node.durableState
    if envelope.term > state.term {
      find("node \(member.id) speaks in term \(envelope.term), and \(state.term) is on its disk")
    }
    switch envelope.message {
    case .voteReply(let reply) where reply.isGranted:
      // Several may have waited for one write; only the last of them can be compared.
      if state.term <= reply.term, state != HardState(term: reply.term, vote: envelope.to) {
        find("node \(member.id) gave a vote that is not on its disk")
      }
    case .appendReply(let reply):
      if case .matched(let index) = reply.result, index > member.node.durableIndex {
        find("node \(member.id) acknowledged entry \(index) before it was on its disk")
      }
    default: break
    }
  }
}

extension SimulatedMember {
  /// True if an entry is on its disk, or was there before it was lost: then only leaders of that time can
  /// have counted it.
  func held(_ index: LogIndex, of term: Term, before leaderTerm: Term) -> Bool {
    if durable.holds(index, of: term) { return true }
    guard let lost, leaderTerm <= lost.hardState.term else { return false }
    return lost.holds(index, of: term)
  }
}
