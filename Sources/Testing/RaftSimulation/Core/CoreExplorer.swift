// CoreExplorer: random histories of a group of bare cores, each from its seed.
//
// What must always hold: a seed alone says what happens; each choice stands for itself, so that a history
// without some of them is a history as well, and a finding can be shrunk.

import LogFormat
package import Raft

/// One thing that happens. Numbers are taken modulo what there is to choose from.
package enum CoreAction: Hashable, Sendable {
  case deliver(UInt32)
  case drop(UInt32)
  case duplicate(UInt32)
  case expireFirst
  case expire(UInt32)
  case write(UInt32, count: UInt32)
  case fetch(UInt32, count: UInt32)
  case install(UInt32)
  case apply(UInt32, count: UInt32)
  case propose(UInt32, count: UInt32, bytes: UInt32)
  case read(UInt32)
  case change(UInt32, UInt32)
  case transfer(UInt32, to: UInt32)
  case snapshot(UInt32)
  case crash(UInt32)
  case start(UInt32)
  case cut(UInt32, UInt32)
  case heal
  case forget(UInt32, count: UInt32)
  case lose(UInt32)
}

/// A group, and what becomes of it.
package struct CoreExplorer {
  /// How a seed's group is made, and what happens to it how often.
  package struct Plan {
    package var voters: Int
    package var learners: Int
    package var spares: Int
    package var options: RaftOptions
    package var entriesKept: UInt64
    /// Relative frequencies, in the order of `CoreAction`.
    package var weights: [Int]
  }

  /// How many kinds of actions there are.
  package static let kinds = 20

  package let seed: UInt64
  package let plan: Plan
  package let actions: [CoreAction]

  package init(seed: UInt64, steps: Int) {
    var random = SplitMix64(seed: seed)
    self.seed = seed
    var plan = Self.plan(&random)
    // Three seeds of four have the histories that they had before entries were lost.
    if seed % 4 == 3 { plan.weights[Self.kinds - 1] = 10 }
    self.plan = plan
    let weights = plan.weights
    actions = (0..<steps).map { _ in Self.action(weights, &random) }
  }

  /// A history from elsewhere; the seed says how its group is made.
  package init(seed: UInt64, actions: [CoreAction]) {
    var random = SplitMix64(seed: seed)
    self.seed = seed
    plan = Self.plan(&random)
    self.actions = actions
  }

  private static func plan(_ random: inout SplitMix64) -> Plan {
    var options = RaftOptions()
    options.preVote = random.next() % 4 != 0
    options.checkQuorum = random.next() % 4 != 0
    options.messageBytesMax = [100, 250, 1000, 1 << 20][Int(random.next() % 4)]
    options.inflightMessagesMax = [1, 2, 5, 256][Int(random.next() % 4)]
    options.inflightBytesMax = [200, 1000, 8 << 20][Int(random.next() % 3)]
    options.uncommittedBytesMax = [500, 5000, 64 << 20][Int(random.next() % 3)]
    options.tailBytesMax = [1, 500, 16 << 20][Int(random.next() % 3)]
    options.tailBytesKept = options.tailBytesMax / 8
    options.chunkBytes = 600
    options.chunksMax = 1 + Int(random.next() % 3)
    options.commitDelay = .milliseconds([0, 3, 30][options.chunksMax - 1])
    let entriesKept: UInt64 = [0, 5, 10_000][Int(random.next() % 3)]
    options.waitingReadsMax = [2, 100][Int(random.next() % 2)]
    func weight(_ most: UInt64, _ random: inout SplitMix64) -> Int {
      random.next() % 4 == 0 ? 0 : Int(1 + random.next() % most)
    }
    var weights = [400]  // deliver
    weights += [weight(40, &random), weight(40, &random)]  // drop, duplicate
    weights += [10 + weight(20, &random), weight(random.next() % 4 == 0 ? 60 : 4, &random)]
    weights += [100, 30, 30, 60]  // write, fetch, install, apply
    weights += [10 + weight(60, &random), weight(60, &random)]  // propose, read
    weights += [weight(6, &random), weight(6, &random)]  // change, transfer
    weights += [weight(8, &random), weight(6, &random), 6, weight(12, &random), 6]
    weights += [weight(6, &random), 0]  // forget, lose
    if options.checkQuorum, random.next() % 2 == 0 { options.clockDriftMax = 0 }
    return Plan(
      voters: 1 + Int(random.next() % 5), learners: Int(random.next() % 2),
      spares: Int(random.next() % 3), options: options, entriesKept: entriesKept,
      weights: weights)
  }

  private static func action(_ weights: [Int], _ random: inout SplitMix64) -> CoreAction {
    var left = Int(random.next() % UInt64(weights.reduce(0, +)))
    var kind = 0
    while left >= weights[kind] {
      left -= weights[kind]
      kind += 1
    }
    let a = UInt32(truncatingIfNeeded: random.next())
    return action(kind, a, UInt32(truncatingIfNeeded: random.next()))
  }

  /// An action by the number of its kind, which is below `kinds`.
  package static func action(_ kind: Int, _ a: UInt32, _ b: UInt32) -> CoreAction {
    switch kind {
    case 0: .deliver(a)
    case 1: .drop(a)
    case 2: .duplicate(a)
    case 3: .expireFirst
    case 4: .expire(a)
    case 5: .write(a, count: 1 + b % 4)
    case 6: .fetch(a, count: 1 + b % 8)
    case 7: .install(a)
    case 8: .apply(a, count: 1 + b % 8)
    case 9: .propose(a, count: 1 + b % 3, bytes: 50 + (b >> 8) % 200)
    case 10: .read(a)
    case 11: .change(a, b)
    case 12: .transfer(a, to: b)
    case 13: .snapshot(a)
    case 14: .crash(a)
    case 15: .start(a)
    case 16: .cut(a, b)
    case 17: .heal
    case 18: .forget(a, count: 1 + b % 20)
    default: .lose(a)
    }
  }

  // MARK: Running

  /// Carries the actions out, heals everything, and waits for the group to serve again.
  ///
  /// - Returns: what went wrong; nil if nothing did.
  package func run() -> String? { run(actions) }

  package func run(_ actions: [CoreAction]) -> String? { runTraced(actions).finding }

  /// The same, with the number of all that happened.
  package func runTraced(_ actions: [CoreAction]) -> (finding: String?, traceHash: UInt64) {
    let group = CoreCluster(
      voters: plan.voters, spares: plan.spares, learners: plan.learners, options: plan.options,
      seed: seed)
    group.entriesKept = plan.entriesKept
    group.isPrompt = false
    var links = CoreLinks()
    for (i, action) in actions.enumerated() {
      execute(action, group, &links)
      if let finding = group.finding {
        return ("step \(i), \(action): \(finding)", group.traceHash)
      }
    }
    return (converge(group), group.traceHash)
  }

  private func execute(
    _ action: CoreAction, _ group: CoreCluster, _ links: inout CoreLinks
  ) {
    func node(_ number: UInt32) -> NodeID { NodeID(number) % NodeID(group.nodes.count) + 1 }
    func message(_ number: UInt32) -> Int? {
      group.inFlight.isEmpty ? nil : Int(number) % min(group.inFlight.count, 16)
    }
    switch action {
    case .deliver(let n):
      guard let i = message(n) else { return group.stepFirstDeadline() }
      if let parcel = links.pass(group.inFlight.remove(at: i)) { group.deliver(parcel) }
    case .drop(let n): if let i = message(n) { group.inFlight.remove(at: i) }
    case .duplicate(let n): if let i = message(n) { group.inFlight.append(group.inFlight[i]) }
    case .expireFirst: group.stepFirstDeadline()
    case .expire(let n):
      // Somebody who does not lead loses patience.
      let id = node(n)
      group.expire(id == group.leader ? id % NodeID(group.nodes.count) + 1 : id)
    case .write(let n, let count): group.completeWrites(node(n), Int(count))
    case .fetch(let n, let count): group.completeFetch(node(n), Int(count))
    case .install(let n):
      if n % 8 == 0 { group.failInstall(node(n >> 3)) } else { group.completeInstall(node(n)) }
    case .apply(let n, let count): group.apply(node(n), Int(count))
    case .propose(let n, let count, let bytes):
      _ = group.propose(target(n, group), count: Int(count), bytes: Int(bytes))
    case .read(let n): _ = group.read(n % 2 == 0 ? node(n >> 1) : target(n >> 1, group))
    case .change(let n, let what): _ = group.change(target(n, group), change(what, group))
    case .transfer(let n, let to): _ = group.transfer(target(n, group), to: node(to))
    case .snapshot(let n): group.takeSnapshot(node(n))
    case .crash(let n): group.crash(node(n))
    case .start(let n): if !group.node(node(n)).isUp { group.start(node(n)) }
    case .cut(let a, let b): links.cut(self.links(a, b, group), holds: b & 16 != 0)
    case .heal: group.inFlight += links.heal()
    case .forget(let n, let count): forget(node(n), Int(count), group)
    case .lose(let n): lose(node(n), group)
    }
  }

  /// A voter crashes and loses what it had last; one at a time.
  private func forget(_ id: NodeID, _ count: Int, _ group: CoreCluster) {
    guard plan.voters >= 3, group.nodes.allSatisfy({ $0.disk.mark == nil }),
      group[id].configuration.configuration.isVoter(id)
    else { return }
    group.crash(id)
    group.node(id).forget(count, isKnown: count % 2 == 0)
  }

  /// The disk of a node cannot read what its state machine is to have next; it may be able to again.
  private func lose(_ id: NodeID, _ group: CoreCluster) {
    if group.node(id).hasUnapplied { group.step(id, .lacks(group[id].applied + 1)) }
  }

  /// What is cut: all links of the leader or of somebody else, or one link, in one direction or both.
  private func links(_ a: UInt32, _ b: UInt32, _ group: CoreCluster) -> [(NodeID, NodeID)] {
    let ids = group.nodes.map(\.id)
    let one = a % 4 < 2 ? group.leader ?? ids[0] : ids[Int(a >> 8) % ids.count]
    let others = b % 4 == 0 ? [ids[Int(b >> 8) % ids.count]] : ids
    return others.flatMap { b & 8 == 0 ? [(one, $0), ($0, one)] : [(one, $0)] }
  }

  /// Mostly the leader, sometimes one that does not know yet that it was replaced, or anybody.
  private func target(_ number: UInt32, _ group: CoreCluster) -> NodeID {
    let anybody = NodeID(number >> 3) % NodeID(group.nodes.count) + 1
    switch number % 8 {
    case 0: return anybody
    case 1, 2:
      let leaders = group.nodes.filter { $0.isUp && $0.status.role == .leader }
      return leaders.isEmpty ? anybody : leaders[Int(number >> 3) % leaders.count].id
    default: return group.leader ?? anybody
    }
  }

  private func change(_ number: UInt32, _ group: CoreCluster) -> MembershipChange {
    func one(_ number: UInt32) -> MemberChange {
      let id = NodeID(number >> 4) % NodeID(group.nodes.count) + 1
      let other = NodeID(number >> 7) % NodeID(group.nodes.count + 1)
      var joining = CoreCluster.member(id)
      if other > 0, other != id { joining.replaced = other }
      return switch number % 4 {
      case 0: .remove(id)
      case 1: .learner(CoreCluster.member(id))
      case 2: .joining(joining)
      default: .voter(CoreCluster.member(id))
      }
    }
    return switch number >> 24 & 7 {
    case 0: .leaveJoint
    case 1: .joint([one(number), one(number >> 8)], .explicit)
    case 2, 3: .change([one(number), one(number >> 8)])
    default: .change([one(number)])
    }
  }

  // MARK: Convergence

  /// With everybody up and every message delivered, a leader is found, commits, and everybody has it all.
  ///
  /// Where elections have failed again and again, each takes as long as `electionTimeoutMax` says, and
  /// twice that at most. Without pre-votes somebody who cannot win may be first more than once.
  private func converge(_ group: CoreCluster) -> String? {
    let patience = plan.options.electionTimeoutMax * 10
    group.heal()
    let end = group.now + patience
    while group.now < end {
      guard group.pass(.seconds(2), messagesMax: 200_000) else {
        return group.finding ?? "messages without end"
      }
      if let finding = group.finding { return finding }
      guard let leader = group.leader else { continue }
      let proposal = group.propose(leader)
      guard group.pass(.seconds(1), messagesMax: 200_000) else {
        return group.finding ?? "messages without end"
      }
      if let finding = group.finding { return finding }
      if case .done? = group.outcome(leader, proposal), group.isOfOneMind(leader) { return nil }
    }
    // Whoever may have forgotten may be needed for a majority: then an operator has to decide.
    if group.needsWhoMayHaveForgotten { return nil }
    return "\(patience) after all was healed, the group does not serve: \(group.summary)"
  }
}

extension CoreCluster {
  func stepFirstDeadline() {
    guard let next = nextDeadline else { return }
    now = max(now, next.time)
    step(next.id, .deadline)
  }

  /// Everybody is up, and nothing is slow.
  func heal() {
    isPrompt = true
    for node in nodes {
      if !node.isUp { start(node.id) } else { step(node.id, .deadline) }
    }
  }

  /// Time passes as in `pass`; false if messages beget messages without end.
  func pass(_ time: Duration, messagesMax: Int) -> Bool {
    var left = messagesMax
    let end = now + time
    repeat {
      while left > 0, deliverOne() { left -= 1 }
      guard left > 0, finding == nil else { return false }
      guard let next = nextDeadline, next.time <= end else { break }
      now = max(now, next.time)
      step(next.id, .deadline)
    } while true
    now = end
    return true
  }

  /// Every member has applied what the leader has, who is one of them, no change is half done, and every
  /// request has its answer.
  func isOfOneMind(_ leader: NodeID) -> Bool {
    let status = self[leader]
    guard status.configuration.configuration.isVoter(leader),
      status.configuration.configuration.joint != .automatic
    else { return false }
    guard nodes.allSatisfy({ $0.openRequests.isEmpty }) else { return false }
    return status.configuration.configuration.members.allSatisfy {
      self[$0.id].applied == status.applied
    } && status.applied == status.last.index
  }

  /// True if somebody could be elected only with the votes of those who may have forgotten something.
  var needsWhoMayHaveForgotten: Bool {
    !isAnybodyElectable(byMarked: false)
      && (isAnybodyElectable(byMarked: true) || !hasSoundQuorum)
  }

  /// True if the newest configuration has a quorum without them. Who was about to be the only voter, and forgot, is in none
  /// that it knows itself.
  private var hasSoundQuorum: Bool {
    let newest = nodes.map(\.status).max { $0.last < $1.last }
    return newest?.configuration.configuration.quorum.result { id in
      node(id).disk.mark == nil ? true : nil
    } == .won
  }

  /// True if a voter has a quorum of its own configuration whose logs are no longer than its own (section 5.4.1).
  private func isAnybodyElectable(byMarked: Bool) -> Bool {
    func counts(_ node: CoreNode) -> Bool { byMarked || node.disk.mark == nil }
    return nodes.contains { candidate in
      let status = candidate.status
      let configuration = status.configuration.configuration
      return counts(candidate) && configuration.isVoter(candidate.id)
        && configuration.quorum.result { id in
          counts(node(id)) && node(id).status.last <= status.last ? true : nil
        } == .won
    }
  }

  var summary: String {
    nodes.map { node in
      let s = node.status
      let members = s.configuration.configuration.members.map { "\($0.id) \($0.suffrage)" }
      return
        "\(node.id): \(s.role) term \(s.hardState.term) commit \(s.commit) last \(s.last) applied "
        + "\(s.applied) compacted \(s.compacted) mark \(s.mark.map { "\($0)" } ?? "none") members \(members) "
        + s.peers.map { "[\($0.id) \($0.state) match \($0.match) next \($0.next)]" }.joined()
    }.joined(separator: "; ")
  }
}

extension CoreExplorer {
  /// The fewest actions of this history that this way of removing them finds to fail still.
  package func shrunk() -> [CoreAction] {
    var kept = actions
    var size = max(1, kept.count / 2)
    while size >= 1 {
      var start = 0
      while start < kept.count {
        var fewer = kept
        fewer.removeSubrange(start..<min(start + size, kept.count))
        if run(fewer) != nil { kept = fewer } else { start += size }
      }
      size /= 2
    }
    return kept
  }
}
