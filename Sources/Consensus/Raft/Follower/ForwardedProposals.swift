import LogFormat

/// Proposals that this node has forwarded to a leader and that have no reply yet.
///
/// Each proposal is sent once and resolved once. If no reply arrives, the outcome is `unknown`. The
/// proposal is not retried, because the leader may have appended it. The leader uses sequence
/// numbers to discard duplicate messages. The follower skips a number after a temporary rejection, so
/// a proposal with the next number was sent without knowledge of it; see `ExpectedRetry`.
struct ForwardedProposals {
  private struct PendingProposal {
    var id: RequestID
    var count: Int
    var bytes: Int
    var deadline: Duration
  }

  /// The node that the pending proposals were sent to.
  private var leader: NodeID?
  /// The term in which they were sent.
  private var term: Term = 0
  /// Pending proposals, in deadline order.
  private var pending: [PendingProposal] = []
  /// The last sequence number assigned during this boot.
  private var lastSequence: UInt64 = 0
  /// The total size of the pending proposals.
  private(set) var bytes = 0

  /// The time at which the oldest proposal expires.
  var deadline: Duration? { pending.first?.deadline }

  /// Registers a proposal and returns its sequence number.
  mutating func add(
    _ proposal: Proposal, to leader: NodeID, in term: Term, until deadline: Duration
  ) -> UInt64 {
    (self.leader, self.term) = (leader, term)
    pending.append(
      PendingProposal(
        id: proposal.id, count: proposal.count, bytes: proposal.bytes, deadline: deadline))
    bytes += proposal.bytes
    lastSequence += 1
    return lastSequence
  }

  mutating func skipSequence() { lastSequence += 1 }

  func wereSent(to peer: NodeID) -> Bool { leader == peer }

  func arePending(fromTermBefore current: Term) -> Bool { term < current && !pending.isEmpty }

  mutating func limitDeadlines(to limit: Duration) {
    for i in pending.indices { pending[i].deadline = min(pending[i].deadline, limit) }
  }

  /// Removes a proposal and returns its entry count, or `nil` if it is not pending.
  mutating func remove(_ id: RequestID) -> Int? {
    guard let i = pending.firstIndex(where: { $0.id == id }) else { return nil }
    let proposal = pending.remove(at: i)
    bytes -= proposal.bytes
    return proposal.count
  }

  /// Removes the proposals that have expired by `time`, or all proposals if `time` is `nil`.
  mutating func removeAll(dueBy time: Duration?) -> [RequestID] {
    let due = time.map { time in pending.prefix { $0.deadline <= time } } ?? pending[...]
    for proposal in due { bytes -= proposal.bytes }
    pending.removeFirst(due.count)
    return due.map(\.id)
  }
}

extension Follower {
  /// Forwards a proposal to the leader, or rejects it locally.
  mutating func forward(_ proposal: Proposal, _ server: inout ServerState) {
    if let reason = rejectionReason(for: proposal, server) {
      server.resolve(proposal.id, .rejected(reason))
      return
    }
    // The deadline is deliberately long. A leader normally commits or steps down well before it.
    let deadline = server.now + server.options.electionTimeoutMax
    let number = server.forwardedProposals.add(
      proposal, to: leader!, in: server.term, until: deadline)
    let request = ProposeRequest(proposal: proposal, boot: server.boot, sequence: number)
    server.send(.propose(request), to: leader!)
  }

  private func rejectionReason(for proposal: Proposal, _ server: borrowing ServerState)
    -> RejectionReason?
  {
    guard leader != nil, isLeaderReachable else { return .notLeader(hint: nil) }
    // Reject proposals while a hard state write is pending. Outgoing messages wait for that write,
    // so forwarded proposals would accumulate if the disk stalled.
    guard server.writes.hardState == nil else { return .notLeader(hint: leader) }
    if let fence = proposal.fence, fence != server.term { return .fenced(current: server.term) }
    guard proposal.count > 0, proposal.bytes >= 0 else { return .malformed }
    let limit = server.options.uncommittedBytesMax
    let pendingBytes = server.forwardedProposals.bytes
    guard pendingBytes == 0 || pendingBytes + proposal.bytes <= limit else {
      return .overloaded(waiting: pendingBytes, limit: limit, unit: .bytes)
    }
    return nil
  }
}

extension ServerState {
  mutating func receive(_ reply: ProposeReply, from leader: NodeID) {
    guard forwardedProposals.wereSent(to: leader), reply.boot == boot,
      let count = forwardedProposals.remove(reply.id)
    else { return }
    if case .done(let position) = reply.outcome, position.index < LogIndex(count) {
      let violation = ProtocolViolation(
        .invalidReply, "a proposal of \(count) entries cannot end at \(position)")
      effects.append(.protocolViolation(leader, violation))
      return resolve(reply.id, .unknown)
    }
    if case .rejected(let reason) = reply.outcome, reason.isTemporary {
      forwardedProposals.skipSequence()
    }
    resolve(reply.id, reply.outcome)
  }

  /// Rejects a proposal that could not be sent. The leader never saw it, so a retry is safe.
  mutating func rejectUnsentProposal(_ id: RequestID) {
    if forwardedProposals.remove(id) != nil { resolve(id, .rejected(.notLeader(hint: nil))) }
  }

  /// Resolves proposals that have expired by `time` as `unknown`. Pass `nil` to resolve them all.
  mutating func abandonForwardedProposals(dueBy time: Duration? = nil) {
    for id in forwardedProposals.removeAll(dueBy: time) { resolve(id, .unknown) }
  }
}

/// The source of a proposal, to which the leader reports the outcome.
enum Proposer: Hashable {
  case local(RequestID)
  case follower(NodeID, RequestID, Boot)

  var origin: Append.Origin {
    switch self {
    case .local(let id): .proposal(id)
    case .follower(let node, let id, _): .forwarded(node, id)
    }
  }

  func resolve(_ outcome: RequestOutcome, _ server: inout ServerState) {
    switch self {
    case .local(let id): server.resolve(id, outcome)
    case .follower(let node, let id, let boot):
      server.send(.proposeReply(ProposeReply(id: id, boot: boot, outcome: outcome)), to: node)
    }
  }
}

/// Identifies one boot of a follower that forwards proposals. The follower's sequence numbers start
/// again at 1 in each boot, so the leader tracks each boot separately.
struct Forwarder: Hashable {
  var node: NodeID
  var boot: Boot
}

/// A forwarded proposal that the leader could not accept yet, and that the follower will send again.
///
/// The proposals that are in flight behind it get the same answer, so that the retries keep their
/// order. The leader also stays awake, or each retry on a slow link would find its reports outdated.
struct ExpectedRetry {
  var reason: RejectionReason
  var deadline: Duration
}

/// The forwarded proposals that a node received in the last term in which it was the leader.
struct FormerLeadership {
  let term: Term
  let forwardedSequences: [Forwarder: UInt64]

  /// Whether the leader certainly did not append `request`, which `node` forwarded in `term`.
  func didNotReceive(_ request: ProposeRequest, from node: NodeID, in term: Term) -> Bool {
    term == self.term
      && request.sequence > forwardedSequences[Forwarder(node: node, boot: request.boot)] ?? 0
  }
}

extension Leader {
  /// The number of boots that the leader tracks per node.
  private static let trackedBootsMax = 4

  mutating func receive(
    _ request: ProposeRequest, from node: NodeID, _ server: inout ServerState
  ) {
    let forwarder = Forwarder(node: node, boot: request.boot)
    let previous = forwardedSequences[forwarder] ?? 0
    guard request.sequence > previous else { return }
    let proposer = Proposer.follower(node, request.proposal.id, request.boot)
    guard previous > 0 || makeRoom(for: forwarder) else {
      // This may be a duplicate from a boot that the leader has forgotten.
      return proposer.resolve(.unknown, &server)
    }
    forwardedSequences[forwarder] = request.sequence
    guard peerIndex(of: node) != nil else {
      return proposer.resolve(.rejected(.notLeader(hint: nil)), &server)
    }
    if let retry = expectedRetries[forwarder], request.sequence == previous + 1 {
      return proposer.resolve(.rejected(retry.reason), &server)
    }
    switch propose(request.proposal, by: proposer, &server) {
    case let reason? where reason.isTemporary:
      let deadline = server.now + server.options.electionTimeoutMax
      expectedRetries[forwarder] = ExpectedRetry(reason: reason, deadline: deadline)
    default: expectedRetries[forwarder] = nil
    }
  }

  /// Returns whether the leader can track another boot. At the limit, only the node's current boot
  /// replaces an earlier one, which has ended and so never returns to the table.
  private mutating func makeRoom(for forwarder: Forwarder) -> Bool {
    let tracked = forwardedSequences.keys.filter { $0.node == forwarder.node }
    guard tracked.count >= Self.trackedBootsMax else { return true }
    guard progress(of: forwarder.node)?.epoch.boot == forwarder.boot,
      let oldest = tracked.min(by: {
        ($0.boot.counter, $0.boot.random) < ($1.boot.counter, $1.boot.random)
      })
    else { return false }
    (forwardedSequences[oldest], expectedRetries[oldest]) = (nil, nil)
    return true
  }
}

extension RejectionReason {
  /// Whether a leader's rejection ends by itself, so that the proposer waits and tries again.
  fileprivate var isTemporary: Bool {
    switch self {
    case .notLeader, .leaderNotReady, .transferring, .reclaimingSpace: true
    default: false
    }
  }
}
