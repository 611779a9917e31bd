import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO
import SimulatedStorage

extension RuntimeCluster {
  func perform(_ action: RuntimeAction) throws {
    var random = SplitMix64(seed: action.seed)
    let node = randomNode(&random)
    let (host, log) = (nodes.host(of: node), nodes[node])
    let peers = nodes.nodes.filter { $0 != node }
    // The cluster is idle most of the time, so for half of the actions, first wait up to 50 ms for
    // the target node to modify its disk.
    let interrupted = random.oneIn(2) ? runUntilDiskMutation(of: node, &random) : nil
    let end = world.now + UInt64(random.next(below: 600_000_000))
    oracle.recordAction("\(action.kind) node \(node)")
    switch action.kind {
    case .crash: crash(node, at: interrupted, cutsPower: false, &random)
    case .powerCut: crash(node, at: interrupted, cutsPower: true, &random)
    case .blackout:
      crash(node, at: interrupted, cutsPower: true, &random)
      for peer in peers { crash(peer, at: nil, cutsPower: true, &random) }
    case .gracefulRestart: log.stop()
    case .isolate:
      nodes.heal()
      nodes.isolate(node)
    case .separate: for peer in peers where random.oneIn(2) { world.separate(node, from: peer) }
    case .heal: heal()
    case .stallLinks:
      oracle.messageDelayMax = max(oracle.messageDelayMax, Int((end - world.now) / 1_000_000))
      let (stallsOutbound, stallsInbound) = random.pick([
        (true, false), (false, true), (true, true),
      ])
      for peer in peers {
        if stallsOutbound { host.stallLink(to: peer, until: end) }
        if stallsInbound { nodes.host(of: peer).stallLink(to: node, until: end) }
      }
    case .dropConnection:
      for peer in peers where random.oneIn(2) { host.resetConnections(to: nodes.host(of: peer)) }
    case .disconnectClients: workload.disconnectClients(of: node)
    case .stallLane:
      host.stall(random.pick(HostLane.essential + [.writer, .stateMachine, .digest]), until: end)
    case .fillDisk:
      let disk = nodes[diskOf: node]
      disk.capacity = disk.usedBytes + random.pick([0, 20_000])
    case .setRoundTrip:
      let milliseconds = random.pick([0, 0, 0, 20, 200])
      nodes.setRoundTripDelay(.milliseconds(milliseconds))
      oracle.messageDelayMax = max(oracle.messageDelayMax, milliseconds / 2)
    case .setWriteLatency:
      let slow = random.pick([[], [], [node], peers + [node]])
      // Small disks see megabytes in small segments, each of which takes several writes.
      let delay = Duration.milliseconds(random.pick([20, 200])) / (plan.disks == nil ? 1 : 8)
      for id in nodes.nodes { nodes.setWriteDelay(slow.contains(id) ? delay : .zero, of: id) }
    case .transferLeadership: transferLeadership(to: node)
    case .changeMembers: try changeMembers(node, &random)
    case .snapshot: request(.snapshot) { try await log.takeSnapshot() }
    case .compareReplicas:
      for _ in 0...random.next(below: 3) {
        request(.comparison) { [self, log = nodes[randomNode(&random)]] in
          try await compareReplicas(on: log)
        }
      }
    }
  }

  /// Removes all partitions, and the limits on disk space that faults have set.
  func heal() {
    nodes.heal()
    limitDisks(areEnlarged: true)
  }

  /// Picks one of a node's next disk mutations, and runs until the event that performs it has
  /// finished.
  ///
  /// - Returns: The state of the disk before that mutation, or nil if the mutation did not occur
  ///   within 50 ms. The caller can restore this state to simulate a crash during the disk job.
  ///   That is valid because the node does not learn the job's result until a later event.
  private func runUntilDiskMutation(of node: NodeID, _ random: inout SplitMix64) -> DiskState? {
    let (disk, deadline) = (nodes[diskOf: node], world.now + 50_000_000)
    var remaining = 1 + random.next(below: random.pick([2, 2, 4, 30]))
    var state: DiskState?
    disk.willMutate = {
      remaining -= 1
      if remaining == 0 { state = $0 }
    }
    while state == nil, world.step(until: deadline) {}
    disk.willMutate = nil
    return state
  }

  private func crash(
    _ node: NodeID, at interrupted: DiskState?, cutsPower: Bool, _ random: inout SplitMix64
  ) {
    if nodes.isUp(node) { oracle.count(cutsPower ? .powerCut : .crash) }
    if interrupted != nil { oracle.count(.interruptedJob) }
    kill(node, closesSockets: !cutsPower)
    var state = interrupted ?? nodes[diskOf: node].state
    if cutsPower {
      let images = CrashImages(
        state: state, directory: random.pick([.ordered, .weak]), allowsGarbage: false,
        exhaustiveMax: 3)
      state = images.randomImage(using: &random).state
    }
    nodes[diskOf: node] = SimulatedDisk(state)
  }

  // MARK: Administrative requests

  /// Starts a request that may fail but must complete, and counts `event` if it succeeds.
  private func request(
    _ event: RuntimeEvent, _ body: @escaping @Sendable () async throws -> Void
  ) {
    startTask("\(event) request") { [oracle] in
      do {
        try await body()
        oracle.count(event)
      } catch {
        oracle.note("\(event) request failed: \(error)")
      }
    }
  }

  /// Runs a comparison, which may miss members under faults, but must never find a difference.
  @discardableResult
  func compareReplicas(on node: ClusterNode) async throws -> ReplicaComparison {
    let result = try await node.verifyReplicas()
    oracle.note("\(result)")
    if !result.differing.isEmpty { oracle.recordViolation("\(result)") }
    if !result.unanswered.isEmpty { oracle.count(.incompleteComparison) }
    return result
  }

  private func transferLeadership(to target: NodeID) {
    guard let term = oracle.leaders.keys.max(), let leader = lastLeader else { return }
    request(.transfer) { [oracle, log = nodes[leader]] in
      try await log.transferLeadership(to: target)
      if !oracle.leaders.contains(where: { $0.key > term && $0.value == target }) {
        oracle.recordViolation("a transfer to node \(target) succeeded, but it was not elected")
      }
    }
  }

  /// Stalls the state machine of a new node, if it has started and has not heard from a leader.
  /// Until the stall ends, no node may count it as a voter.
  private func stallBeforeFirstEntry(_ id: NodeID) async {
    let (node, host) = (nodes[id], nodes.host(of: id))
    await tasks.sleep(for: .milliseconds(100))
    guard (try? await node.status())?.term == 0 else { return }
    host.stall(.stateMachine, until: world.now + 1_000_000_000)
    startTask("promotion check") { [self] in
      await tasks.sleep(for: .milliseconds(990))
      for other in nodes.nodes where host.isUp {
        let suffrage = (try? await nodes[other].status())?.members.first { $0.id == id }?.suffrage
        if suffrage == .joining { oracle.count(.delayedPromotion) }
        if suffrage?.votes == true { oracle.recordViolation("node \(id) votes before it applies") }
      }
    }
  }

  /// Requests a random membership change, which either adds a node, or promotes, removes or
  /// replaces `node`. Removed nodes keep running and receiving requests.
  private func changeMembers(_ node: NodeID, _ random: inout SplitMix64) throws {
    let (log, choice) = (nodes[lastLeader ?? node], random.next(below: 6))
    var added = random.pick(nodes.nodes)
    if choice < 3, nodes.nodes.count < plan.nodes + 2 {
      added = NodeID(nodes.nodes.count + 1)
      try nodes.join(added)
      didStart(added)
    }
    // As the sole voter, the node with the larger disk may accept more than its learners can store.
    if choice > 3, plan.disks?.hasLargerDisk == true, oracle.departingNodes.count + 3 > plan.nodes {
      return
    }
    if choice == 1 || choice > 3 { oracle.departingNodes.insert(node) }
    let stallsNewNode = choice < 2 && added > plan.nodes && random.oneIn(2)
    request(.membershipChange) { [self, added, address = nodes.address(of: added)] in
      if stallsNewNode { await stallBeforeFirstEntry(added) }
      switch choice {
      case 0: try await log.add(added, at: address)
      case 1: try await log.add(added, at: address, replacing: node)
      case 2: try await log.addLearner(added, at: address)
      case 3: try await log.promote(node)
      default: try await log.remove(node)
      }
    }
  }
}
