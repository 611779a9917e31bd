// Leader: what exists only while this node leads a term (Raft figure 2, "volatile state on leaders").
//
// What must always hold: the leader's log only grows; only an entry of its own term is committed by
// counting (section 5.4.2); at most one configuration is uncommitted; every proposal gets one outcome,
// if not before then when the leadership ends.

import LogFormat

struct Leader: ~Copyable {
  /// A proposal that is in the log and not committed.
  struct Waiting {
    var proposer: Proposer
    var last: LogIndex
    var bytes: Int
  }

  private let passByAddress = PassByAddress()
  let term: Term
  /// The empty entry with which the term began.
  let established: LogIndex
  /// In the order of the configuration's members, this node left out.
  var peers: [Progress]
  var configuration: ConfigurationEntry
  var quorum: Quorum
  /// In the order of their entries.
  var waiting: [Waiting] = []
  /// How many at the front are committed.
  var resolved = 0
  var uncommittedBytes = 0
  var traffic = ProposalLoad()
  var reads = ReadIndexQueue()
  var transfer: LeadershipTransfer?
  /// True once somebody was asked to take over: it may do so at any time, whatever others have promised.
  var mayBeSucceeded = false
  /// The last proposal that each life of a node has passed on, so that none is taken twice.
  var forwarded: [Forwarder: UInt64] = [:]
  var heartbeatDeadline: Duration
  /// When followers are told of what is committed if no entries for them tell it before; nil if all knew it then.
  var commitDeadline: Duration?
  var quorumDeadline: Duration
  /// When a write of this node will have taken too long.
  var stallDeadline: Duration?

  /// Begins the term, which the server is in and has won: its first entry goes into the log, and to
  /// everybody.
  init(_ server: inout ServerState) {
    term = server.term
    established = server.log.last.index + 1
    configuration = server.log.configurations.latest
    quorum = configuration.configuration.quorum
    peers = configuration.configuration.members.filter { $0.id != server.id }.map {
      Progress($0.id, next: server.log.last.index + 1, addedAt: 0, at: server.now)
    }
    heartbeatDeadline = server.now + server.options.heartbeatInterval
    quorumDeadline = server.now + server.options.electionTimeout
    append(1, bytes: Self.noopBytes, from: .noop, &server)
    replicateAll(&server)
  }

  /// What an entry without a payload takes: the size matters for windows alone.
  static let noopBytes = 128

  /// Reads are looked at with each heartbeat: they may wait that much longer.
  var deadline: Duration {
    var first = min(heartbeatDeadline, quorumDeadline)
    if let stallDeadline { first = min(first, stallDeadline) }
    if let commitDeadline { first = min(first, commitDeadline) }
    if let transfer { first = min(first, transfer.deadline) }
    for peer in peers {
      if let deadline = peer.chunkDeadline { first = min(first, deadline) }
    }
    return first
  }

  /// True once an entry of its own term is committed: only then does the leader know what is
  /// (section 8, dissertation 6.4).
  func isEstablished(_ server: borrowing ServerState) -> Bool {
    server.log.commit >= established
  }

  /// Ends the leadership: who waits gets to know.
  consuming func resign(_ server: inout ServerState) {
    for proposal in waiting[resolved...] { proposal.proposer.resolve(.unknown, &server) }
    if let transfer { server.resolve(transfer.id, .done(server.log.last)) }
    for read in reads.removeAll(before: server.now + .nanoseconds(1)) {
      refuse(read, .notLeader(hint: nil), &server)
    }
  }

  // MARK: Proposals

  func refusal(of proposal: Proposal, _ server: borrowing ServerState) -> RejectionReason? {
    if let fence = proposal.fence, fence != term { return .fenced(current: term) }
    if let transfer { return .transferring(to: transfer.target) }
    guard server.hasSpace else { return .noSpace }
    guard proposal.count > 0, proposal.bytes >= 0,
      UInt64(proposal.count) < Layout.indexMax - server.log.last.index
    else { return .malformed }
    let limit = server.options.uncommittedBytesMax
    // What the others have committed may wait for this disk all the same, in memory.
    let waiting = max(uncommittedBytes, server.writes.bytes)
    if waiting > 0, waiting + proposal.bytes > limit {
      return .overloaded(waiting: waiting, limit: limit, unit: .bytes)
    }
    return nil
  }

  mutating func propose(
    _ proposal: Proposal, by proposer: Proposer, _ server: inout ServerState
  ) {
    if let refusal = refusal(of: proposal, server) {
      proposer.resolve(.rejected(refusal), &server)
      return
    }
    let last = server.log.last.index + LogIndex(proposal.count)
    waiting.append(Waiting(proposer: proposer, last: last, bytes: proposal.bytes))
    uncommittedBytes += proposal.bytes
    traffic.add(proposal, at: server.now)
    append(proposal.count, bytes: proposal.bytes, from: proposer.origin, &server)
    replicateAll(&server)
  }

  /// Puts entries of this term behind the last one.
  mutating func append(
    _ count: Int, bytes: Int, from origin: Append.Origin, _ server: inout ServerState
  ) {
    let first = server.log.last.index + 1
    var configurations: [ConfigurationEntry] = []
    if case .configuration(let configuration) = origin {
      configurations = [ConfigurationEntry(index: first, configuration: configuration)]
    }
    let slice = LogSlice(
      first...(first + LogIndex(count) - 1), term: term, bytes: bytes,
      configurations: configurations)
    let shared = peers.reduce(LogIndex.max) { min($0, $1.match) }
    server.append(slice, from: origin, shared: shared)
    watchDisk(server)
  }

  // MARK: Commitment

  /// Commits what a majority has on its disks (section 5.3 and 5.4.2), this node among them if it votes.
  ///
  /// - Returns: why this node leads no longer, if it does not.
  mutating func commit(_ server: inout ServerState) -> StepDownReason? {
    guard
      let index = quorum.agreedIndex({ id in
        id == server.id ? server.log.durable : progress(of: id)?.match ?? 0
      }), index > server.log.commit, server.log.terms.term(at: index) == term
    else { return nil }
    // A member that leaves the group hears of nothing later.
    let isChange = configuration.index > server.log.commit && configuration.index <= index
    server.commit(through: index)
    resolveCommitted(server.log.commit, &server)
    startReads(&server)
    if isChange { broadcastCommit(&server) } else { tellCommitSoon(&server) }
    return configurationCommitted(&server)
  }

  private mutating func resolveCommitted(_ commit: LogIndex, _ server: inout ServerState) {
    let first = resolved
    while resolved < waiting.count, waiting[resolved].last <= commit {
      let proposal = waiting[resolved]
      uncommittedBytes -= proposal.bytes
      proposal.proposer.resolve(
        .done(LogPosition(term: term, index: proposal.last)), &server)
      resolved += 1
    }
    // Behind all answers: a follower that applies an entry has to know by then that somebody waits for what it gives.
    for proposal in waiting[first..<resolved] {
      if case .follower(let id, _, _) = proposal.proposer { broadcastCommit(to: id, &server) }
    }
    if resolved == waiting.count {
      waiting.removeAll(keepingCapacity: true)
      resolved = 0
    } else if resolved > 1024, resolved * 2 > waiting.count {
      waiting.removeFirst(resolved)
      resolved = 0
    }
  }

  // MARK: Time

  /// - Returns: why this node leads no longer, if it does not.
  mutating func passTime(_ server: inout ServerState) -> StepDownReason? {
    let now = server.now
    if let transfer, now >= transfer.deadline { abandonTransfer(&server) }
    if now >= quorumDeadline {
      let heard = server.options.checkQuorum ? lastContactWithQuorum(server) : now
      guard now - heard < server.options.electionTimeout else { return .quorumLost }
      quorumDeadline = heard + server.options.electionTimeout
    }
    watchDisk(server)
    if let stallDeadline, now >= stallDeadline { return .diskStalled }
    expireReads(&server)
    sendDueChunks(&server)
    if let commitDeadline, now >= commitDeadline { broadcastCommit(&server) }
    if now >= heartbeatDeadline {
      heartbeatDeadline = now + server.options.heartbeatInterval
      if server.options.clockDriftMax != nil { reads.ask(at: now) }
      for i in peers.indices { heartbeat(i, &server) }
      return promoteCaughtUpLearner(&server)
    }
    return nil
  }

  /// The latest time by which a majority had been heard of (dissertation 6.2).
  private func lastContactWithQuorum(_ server: borrowing ServerState) -> Duration {
    let now = server.now
    // Times are agreed on like indices: the latest one that a majority has reached.
    let agreed = quorum.agreedIndex { id in
      let heard = id == server.id ? now : progress(of: id)?.heard ?? .zero
      return UInt64(heard.nanoseconds)
    }
    return .nanoseconds(Int64(agreed ?? 0))
  }

  /// A leader whose own disk stalls holds up everybody who waits for it (hashicorp/raft#503), unless nobody can
  /// take over.
  mutating func watchDisk(_ server: borrowing ServerState) {
    let isOnlyVoter = quorum.result { $0 == server.id ? true : nil } == .won
    stallDeadline = isOnlyVoter ? nil : server.writes.stallDeadline
  }

  // MARK: Peers

  func position(of id: NodeID) -> Int? { peers.firstIndex { $0.id == id } }
  func progress(of id: NodeID) -> Progress? { position(of: id).map { peers[$0] } }
}

extension Duration {
  /// Whole nanoseconds; 0 for less than none.
  var nanoseconds: Int64 {
    let (seconds, attoseconds) = components
    return max(0, seconds * 1_000_000_000 + attoseconds / 1_000_000_000)
  }
}
