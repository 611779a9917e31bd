import LogFormat
package import Raft

/// One step of a randomized run. Operands that select a node or message are reduced modulo the
/// number of candidates, so every value is valid.
package enum CoreAction: Hashable, Sendable {
  case deliver(UInt32)
  case drop(UInt32)
  case duplicate(UInt32)
  case fireNextTimer
  case fireTimer(UInt32)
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
  case partition(UInt32, UInt32)
  case heal
  case loseTail(UInt32, count: UInt32)
  case reportLostEntry(UInt32)
}

/// Runs random actions on a `CoreCluster` and checks safety and liveness.
///
/// `CoreOracle` checks every step. `CoreNode` also checks that no term, vote or acknowledgement is
/// sent before it is durable, that each request has one outcome, and that the core's own invariants
/// hold. Each run ends with the liveness phase, `converge`.
///
/// To add a fault, add a case to `CoreAction`. Then update `actionKindCount`, `action`, `plan` and
/// `execute`, and add a mutant that only the new fault detects.
package struct CoreExplorer: Explorer {
  /// The cluster setup and action frequencies derived from a seed.
  package struct Plan {
    package var voters: Int
    package var learners: Int
    package var spares: Int
    package var options: RaftOptions
    package var entriesKept: UInt64
    /// The relative frequency of each `CoreAction` case, in declaration order.
    package var weights: [Int]
  }

  /// The number of `CoreAction` cases.
  package static let actionKindCount = 20
  package static var events: KeyValuePairs<String, [any SimulationEvent]> { [:] }

  package let seed: UInt64
  package let plan: Plan
  package let actions: [CoreAction]

  package init(seed: UInt64, steps: Int) {
    var random = SplitMix64(seed: seed)
    self.seed = seed
    var plan = Self.plan(&random)
    // Enable `reportLostEntry` for only one seed in four. Enabling an action changes a seed's
    // entire run, and the other seeds must keep reproducing their known runs.
    if seed % 4 == 3 { plan.weights[Self.actionKindCount - 1] = 10 }
    self.plan = plan
    let weights = plan.weights
    actions = (0..<steps).map { _ in Self.action(weights, &random) }
  }

  /// Creates an explorer for the given actions, such as fuzzer input. The seed determines the
  /// cluster setup.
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
    func weight(_ limit: UInt64, _ random: inout SplitMix64) -> Int {
      random.next() % 4 == 0 ? 0 : Int(1 + random.next() % limit)
    }
    var weights = [400]  // deliver
    weights += [weight(40, &random), weight(40, &random)]  // drop, duplicate
    weights += [10 + weight(20, &random), weight(random.next() % 4 == 0 ? 60 : 4, &random)]
    weights += [100, 30, 30, 60]  // write, fetch, install, apply
    weights += [10 + weight(60, &random), weight(60, &random)]  // propose, read
    weights += [weight(6, &random), weight(6, &random)]  // change, transfer
    weights += [weight(8, &random), weight(6, &random), 6, weight(12, &random), 6]
    weights += [weight(6, &random), 0]  // loseTail, reportLostEntry
    if options.checkQuorum, random.next() % 2 == 0 { options.clockDriftMax = 0 }
    return Plan(
      voters: 1 + Int(random.next() % 5), learners: Int(random.next() % 2),
      spares: Int(random.next() % 3), options: options, entriesKept: entriesKept,
      weights: weights)
  }

  private static func action(_ weights: [Int], _ random: inout SplitMix64) -> CoreAction {
    var remaining = Int(random.next() % UInt64(weights.reduce(0, +)))
    var kind = 0
    while remaining >= weights[kind] {
      remaining -= weights[kind]
      kind += 1
    }
    let a = UInt32(truncatingIfNeeded: random.next())
    return action(kind, a, UInt32(truncatingIfNeeded: random.next()))
  }

  /// Builds an action from a case number in `0..<actionKindCount` and two arbitrary operands.
  package static func action(_ kind: Int, _ a: UInt32, _ b: UInt32) -> CoreAction {
    switch kind {
    case 0: .deliver(a)
    case 1: .drop(a)
    case 2: .duplicate(a)
    case 3: .fireNextTimer
    case 4: .fireTimer(a)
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
    case 16: .partition(a, b)
    case 17: .heal
    case 18: .loseTail(a, count: 1 + b % 20)
    default: .reportLostEntry(a)
    }
  }

  // MARK: Running

  package var summary: String {
    "\(plan.voters) voters, \(plan.learners) learners, \(plan.spares) standby; "
      + "pre-vote \(plan.options.preVote), check-quorum \(plan.options.checkQuorum)"
  }

  package func run() -> RunResult<CoreAction> { replay(actions, log: nil) }

  package func replay(_ actions: [CoreAction], log: ((String) -> Void)?) -> RunResult<CoreAction> {
    let cluster = CoreCluster(
      voters: plan.voters, spares: plan.spares, learners: plan.learners, options: plan.options,
      seed: seed)
    cluster.entriesKept = plan.entriesKept
    cluster.autoCompletes = false
    var links = CoreLinks()
    var result = RunResult(actions: actions)
    for (i, action) in actions.enumerated() where result.violation == nil {
      log?("\(action)")
      execute(action, cluster, &links)
      result.violation = cluster.violation.map { "step \(i), \(action): \($0)" }
    }
    if result.violation == nil { result.violation = converge(cluster) }
    result.traceHash = cluster.traceHash
    return result
  }

  private func execute(
    _ action: CoreAction, _ cluster: CoreCluster, _ links: inout CoreLinks
  ) {
    func node(_ number: UInt32) -> NodeID { NodeID(number) % NodeID(cluster.nodes.count) + 1 }
    func message(_ number: UInt32) -> Int? {
      cluster.inFlight.isEmpty ? nil : Int(number) % min(cluster.inFlight.count, 16)
    }
    switch action {
    case .deliver(let n):
      guard let i = message(n) else { return cluster.fireNextTimer() }
      if let packet = links.transmit(cluster.inFlight.remove(at: i)) { cluster.deliver(packet) }
    case .drop(let n): if let i = message(n) { cluster.inFlight.remove(at: i) }
    case .duplicate(let n): if let i = message(n) { cluster.inFlight.append(cluster.inFlight[i]) }
    case .fireNextTimer: cluster.fireNextTimer()
    case .fireTimer(let n):
      // Fire the timer of a node other than the leader, to provoke an election.
      let id = node(n)
      cluster.fireTimer(id == cluster.leader ? id % NodeID(cluster.nodes.count) + 1 : id)
    case .write(let n, let count): cluster.completeWrites(node(n), Int(count))
    case .fetch(let n, let count): cluster.completeFetch(node(n), Int(count))
    case .install(let n):
      if n % 8 == 0 { cluster.failInstall(node(n >> 3)) } else { cluster.completeInstall(node(n)) }
    case .apply(let n, let count): cluster.apply(node(n), Int(count))
    case .propose(let n, let count, let bytes):
      _ = cluster.propose(chooseTarget(n, cluster), count: Int(count), bytes: Int(bytes))
    case .read(let n): _ = cluster.read(n % 2 == 0 ? node(n >> 1) : chooseTarget(n >> 1, cluster))
    case .change(let n, let selector):
      _ = cluster.changeMembers(chooseTarget(n, cluster), chooseChange(selector, cluster))
    case .transfer(let n, let to):
      _ = cluster.transferLeadership(chooseTarget(n, cluster), to: node(to))
    case .snapshot(let n): cluster.takeSnapshot(node(n))
    case .crash(let n): cluster.crash(node(n))
    case .start(let n): if !cluster.node(node(n)).isUp { cluster.start(node(n)) }
    case .partition(let a, let b):
      links.block(self.chooseLinks(a, b, cluster), delaysMessages: b & 16 != 0)
    case .heal: cluster.inFlight += links.heal()
    case .loseTail(let n, let count): loseTail(node(n), Int(count), cluster)
    case .reportLostEntry(let n): reportLostEntry(node(n), cluster)
    }
  }

  /// Crashes a voter and deletes its last entries. Does nothing if the node is not a voter, if the
  /// cluster started with fewer than three voters, or if any node already has a loss record.
  private func loseTail(_ id: NodeID, _ count: Int, _ cluster: CoreCluster) {
    guard plan.voters >= 3, cluster.nodes.allSatisfy({ $0.disk.lossRecord == nil }),
      cluster[id].configuration.configuration.isVoter(id)
    else { return }
    cluster.crash(id)
    cluster.node(id).loseTail(count, recordsLastPosition: count % 2 == 0)
  }

  /// Reports to a node that its next entry to apply is unreadable. The entry stays in the log, so a
  /// later read may succeed.
  private func reportLostEntry(_ id: NodeID, _ cluster: CoreCluster) {
    if cluster.node(id).hasUnapplied { cluster.step(id, .entryLost(cluster[id].applied + 1)) }
  }

  /// Chooses the links to block: either one link or all links of a node, in one or both directions.
  /// The choice is biased toward the leader.
  private func chooseLinks(_ a: UInt32, _ b: UInt32, _ cluster: CoreCluster) -> [(NodeID, NodeID)] {
    let ids = cluster.nodes.map(\.id)
    let source = a % 4 < 2 ? cluster.leader ?? ids[0] : ids[Int(a >> 8) % ids.count]
    let others = b % 4 == 0 ? [ids[Int(b >> 8) % ids.count]] : ids
    return others.flatMap { b & 8 == 0 ? [(source, $0), ($0, source)] : [(source, $0)] }
  }

  /// Chooses the node that receives a request. This is usually the current leader, but sometimes a
  /// stale leader or an arbitrary node.
  private func chooseTarget(_ number: UInt32, _ cluster: CoreCluster) -> NodeID {
    let anyNode = NodeID(number >> 3) % NodeID(cluster.nodes.count) + 1
    switch number % 8 {
    case 0: return anyNode
    case 1, 2:
      let leaders = cluster.nodes.filter { $0.isUp && $0.status.role == .leader }
      return leaders.isEmpty ? anyNode : leaders[Int(number >> 3) % leaders.count].id
    default: return cluster.leader ?? anyNode
    }
  }

  private func chooseChange(_ number: UInt32, _ cluster: CoreCluster) -> MembershipChange {
    func memberChange(_ number: UInt32) -> MemberChange {
      let id = NodeID(number >> 4) % NodeID(cluster.nodes.count) + 1
      let other = NodeID(number >> 7) % NodeID(cluster.nodes.count + 1)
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
    case 1: .joint([memberChange(number), memberChange(number >> 8)], .explicit)
    case 2, 3: .change([memberChange(number), memberChange(number >> 8)])
    default: .change([memberChange(number)])
    }
  }

  // MARK: Convergence

  /// Checks liveness: without faults, the cluster must elect a leader, commit a proposal and apply
  /// it on every member.
  ///
  /// The timeout allows for several slow elections. After repeated failures, an election takes one
  /// to two times `electionTimeoutMax`. Without pre-vote, a node that cannot win may also delay the
  /// election by campaigning first several times in a row.
  private func converge(_ cluster: CoreCluster) -> String? {
    let timeout = plan.options.electionTimeoutMax * 10
    cluster.resumeAllNodes()
    let end = cluster.now + timeout
    while cluster.now < end {
      guard cluster.advanceTime(.seconds(2), messagesMax: 200_000) else {
        return cluster.violation ?? "livelock: message limit exceeded"
      }
      if let violation = cluster.violation { return violation }
      guard let leader = cluster.leader else { continue }
      let proposal = cluster.propose(leader)
      guard cluster.advanceTime(.seconds(1), messagesMax: 200_000) else {
        return cluster.violation ?? "livelock: message limit exceeded"
      }
      if let violation = cluster.violation { return violation }
      if case .done? = cluster.outcome(leader, proposal), cluster.hasConverged(leader) {
        return nil
      }
    }
    // Unavailability is expected if a quorum needs a node with a loss record. An operator must
    // intervene in that case.
    if cluster.isBlockedByDataLoss { return nil }
    return "the cluster did not converge within \(timeout) after faults ended: \(cluster.summary)"
  }
}

extension CoreCluster {
  func fireNextTimer() {
    guard let next = nextDeadline else { return }
    now = max(now, next.time)
    step(next.id, .deadline)
  }

  /// Restarts all crashed nodes and makes pending work complete automatically.
  func resumeAllNodes() {
    autoCompletes = true
    for node in nodes {
      if !node.isUp { start(node.id) } else { step(node.id, .deadline) }
    }
  }

  /// Advances the clock and delivers all messages. Returns `false` on a violation or after
  /// `messagesMax` messages, which indicates a livelock.
  func advanceTime(_ time: Duration, messagesMax: Int) -> Bool {
    var remaining = messagesMax
    let end = now + time
    repeat {
      while remaining > 0, deliverOne() { remaining -= 1 }
      guard remaining > 0, violation == nil else { return false }
      guard let next = nextDeadline, next.time <= end else { break }
      now = max(now, next.time)
      step(next.id, .deadline)
    } while true
    now = end
    return true
  }

  /// Returns whether all members have applied the leader's entire log and all requests are
  /// resolved. Returns `false` if the leader is not a voter, or if an automatic exit from joint
  /// consensus is still pending.
  func hasConverged(_ leader: NodeID) -> Bool {
    let status = self[leader]
    guard status.configuration.configuration.isVoter(leader),
      status.configuration.configuration.joint != .automatic
    else { return false }
    guard nodes.allSatisfy({ $0.pendingRequests.isEmpty }) else { return false }
    return status.configuration.configuration.members.allSatisfy {
      self[$0.id].applied == status.applied
    } && status.applied == status.last.index
  }

  /// Whether electing a leader requires the vote of a node that has a loss record.
  var isBlockedByDataLoss: Bool {
    !hasElectableNode(ignoringLossRecords: false)
      && (hasElectableNode(ignoringLossRecords: true) || !hasIntactQuorum)
  }

  /// Whether the nodes without a loss record form a quorum of the newest configuration.
  ///
  /// This covers a case that `hasElectableNode` misses: a node was about to become the only voter,
  /// but lost the configuration entry that made it a voter.
  private var hasIntactQuorum: Bool {
    let newest = nodes.map(\.status).max { $0.last < $1.last }
    return newest?.configuration.configuration.quorum.voteResult { id in
      node(id).disk.lossRecord == nil ? true : nil
    } == .won
  }

  /// Returns whether some voter could win an election (Raft section 5.4.1). A voter can win if, in
  /// its own configuration, a quorum of nodes have logs that are no more up to date than its log.
  ///
  /// Unless `ignoringLossRecords` is `true`, nodes with a loss record count neither as candidates
  /// nor toward the quorum.
  private func hasElectableNode(ignoringLossRecords: Bool) -> Bool {
    func isEligible(_ node: CoreNode) -> Bool { ignoringLossRecords || node.disk.lossRecord == nil }
    return nodes.contains { candidate in
      let status = candidate.status
      let configuration = status.configuration.configuration
      return isEligible(candidate) && configuration.isVoter(candidate.id)
        && configuration.quorum.voteResult { id in
          isEligible(node(id)) && node(id).status.last <= status.last ? true : nil
        } == .won
    }
  }

  var summary: String {
    nodes.map { node in
      let s = node.status
      let members = s.configuration.configuration.members.map { "\($0.id) \($0.suffrage)" }
      return
        "\(node.id): \(s.role) term \(s.hardState.term) commit \(s.commit) last \(s.last) applied "
        + "\(s.applied) compacted \(s.compacted) "
        + "loss record \(s.lossRecord.map { "\($0)" } ?? "none") members \(members) "
        + s.peers.map { "[\($0.id) \($0.state) match \($0.match) next \($0.next)]" }.joined()
    }.joined(separator: "; ")
  }
}
