// Forwards: proposals of a follower's users that were passed on to the leader, once each.
//
// What must always hold: what was passed on is answered once: with the leader's word, or, where that
// does not come, with "unknown": it may have been taken, and nobody passes it on again. A leader takes
// each once, however often the network brings it. All of them were given to the leader of this term.

import LogFormat

struct ForwardedProposals {
  private struct Forward {
    var id: RequestID
    var count: Int
    var bytes: Int
    var deadline: Duration
  }

  /// Who has them.
  private var leader: NodeID?
  /// In the order of their deadlines.
  private var items: [Forward] = []
  /// How many this life has passed on.
  private var number: UInt64 = 0
  /// Bytes of the entries that have no answer yet.
  private(set) var bytes = 0

  /// When the first one is given up.
  var deadline: Duration? { items.first?.deadline }

  /// - Returns: its number among all of this life.
  mutating func add(_ proposal: Proposal, to leader: NodeID, until deadline: Duration) -> UInt64 {
    self.leader = leader
    items.append(
      Forward(id: proposal.id, count: proposal.count, bytes: proposal.bytes, deadline: deadline))
    bytes += proposal.bytes
    number += 1
    return number
  }

  func areGiven(to peer: NodeID) -> Bool { leader == peer }

  /// - Returns: how many entries it has; nil for one that nobody waits for.
  mutating func remove(_ id: RequestID) -> Int? {
    guard let i = items.firstIndex(where: { $0.id == id }) else { return nil }
    let forward = items.remove(at: i)
    bytes -= forward.bytes
    return forward.count
  }

  /// Takes out those whose time has come; all of them if there is no `time`.
  mutating func removeAll(dueBy time: Duration?) -> [RequestID] {
    let due = time.map { time in items.prefix { $0.deadline <= time } } ?? items[...]
    for forward in due { bytes -= forward.bytes }
    items.removeFirst(due.count)
    return due.map(\.id)
  }
}

extension Follower {
  /// Passes a proposal on to the leader.
  mutating func forward(_ proposal: Proposal, _ server: inout ServerState) {
    if let refusal = refusal(of: proposal, server) {
      server.resolve(proposal.id, .rejected(refusal))
      return
    }
    // A leader that can commit answers long before that; one that cannot steps down.
    let deadline = server.now + server.options.electionTimeoutMax
    let number = server.forwards.add(proposal, to: leader!, until: deadline)
    let request = ProposeRequest(proposal: proposal, boot: server.boot, number: number)
    server.send(.propose(request), to: leader!)
  }

  private func refusal(of proposal: Proposal, _ server: borrowing ServerState) -> RejectionReason? {
    guard leader != nil, reachesLeader else { return .notLeader(hint: nil) }
    // Nothing leaves before the term is on the disk, and a disk that hangs keeps everything that was taken.
    guard server.writes.hardState == nil else { return .notLeader(hint: leader) }
    if let fence = proposal.fence, fence != server.term { return .fenced(current: server.term) }
    guard proposal.count > 0, proposal.bytes >= 0 else { return .malformed }
    let limit = server.options.uncommittedBytesMax
    let waiting = server.forwards.bytes
    guard waiting == 0 || waiting + proposal.bytes <= limit else {
      return .overloaded(waiting: waiting, limit: limit, unit: .bytes)
    }
    return nil
  }
}

extension ServerState {
  mutating func receive(_ reply: ProposeReply, from leader: NodeID) {
    guard forwards.areGiven(to: leader), reply.boot == boot, let count = forwards.remove(reply.id)
    else { return }
    if case .done(let position) = reply.outcome, position.index < LogIndex(count) {
      let violation = ProtocolViolation(
        .invalidReply, "a proposal of \(count) entries cannot end at \(position)")
      effects.append(.misbehaved(leader, violation))
      return resolve(reply.id, .unknown)
    }
    resolve(reply.id, reply.outcome)
  }

  /// It never left, so that nothing was done, and nothing will be.
  mutating func takeBack(_ id: RequestID) {
    if forwards.remove(id) != nil { resolve(id, .rejected(.notLeader(hint: nil))) }
  }

  /// Nobody can say any more what became of those whose time has come, or of all of them.
  mutating func giveUpForwards(dueBy time: Duration? = nil) {
    for id in forwards.removeAll(dueBy: time) { resolve(id, .unknown) }
  }
}

/// Who waits for what becomes of entries.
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

/// One life of a node that passes proposals on.
struct Forwarder: Hashable {
  var node: NodeID
  var boot: Boot
}

extension Leader {
  /// Lives of one node that are remembered while one leader leads: more than there ever are, unless somebody
  /// makes them up.
  static let livesMax = 256

  mutating func receive(
    _ request: ProposeRequest, from node: NodeID, _ server: inout ServerState
  ) {
    let forwarder = Forwarder(node: node, boot: request.boot)
    guard request.number > forwarded[forwarder] ?? 0 else { return }
    let proposer = Proposer.follower(node, request.proposal.id, request.boot)
    guard forwarded[forwarder] != nil || remembersAnotherLife(of: node) else {
      // Taken, it could be taken twice.
      return proposer.resolve(.unknown, &server)
    }
    forwarded[forwarder] = request.number
    guard position(of: node) != nil else {
      return proposer.resolve(.rejected(.notLeader(hint: nil)), &server)
    }
    propose(request.proposal, by: proposer, &server)
  }

  /// True if there is room for one more life of `node`.
  private func remembersAnotherLife(of node: NodeID) -> Bool {
    forwarded.keys.count { $0.node == node } < Self.livesMax
  }
}
