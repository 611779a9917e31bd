package import LogFormat
package import Raft

/// A cluster of `CoreNode` instances with a manually controlled network and clock.
///
/// The caller decides when messages arrive and when time advances. After each step, a `CoreOracle`
/// checks the safety properties in Raft figure 3.
package final class CoreCluster {
  package private(set) var nodes: [CoreNode] = []
  package var now = Duration.zero
  /// The undelivered messages, oldest first.
  package var inFlight: [CorePacket] = []
  /// Whether writes, fetches, installs and applies complete automatically after each step.
  package var autoCompletes = true
  package let options: RaftOptions
  /// Per-node replacements for `options`.
  private let optionOverrides: [NodeID: RaftOptions]
  /// The number of applied entries to keep in the log when it is compacted after a snapshot.
  package var entriesKept: UInt64 = 10_000
  private let seed: UInt64
  /// Generates snapshot sizes and UIDs. All nodes share this generator so that UIDs are unique.
  private var snapshotRandom: SplitMix64
  private(set) var oracle = CoreOracle()
  /// A hash of the execution so far. The same seed and steps produce the same hash on every
  /// platform.
  package private(set) var traceHash: UInt64 = 0

  /// Creates a cluster. Node IDs start at 1 with the voters, followed by the learners and then
  /// `spares` standby nodes, which are not yet members.
  package init(
    voters: Int, spares: Int = 0, learners: Int = 0, options: RaftOptions = RaftOptions(),
    optionOverrides: [NodeID: RaftOptions] = [:], seed: UInt64 = 1
  ) {
    self.options = options
    self.optionOverrides = optionOverrides
    self.seed = seed
    snapshotRandom = SplitMix64(seed: ~seed)
    var members: [Member] = []
    for id in 1...NodeID(voters) { members.append(Self.member(id)) }
    for id in NodeID(voters) + 1..<NodeID(voters + learners) + 1 {
      var member = Self.member(id)
      member.suffrage = .learner
      members.append(member)
    }
    let count = members.count
    guard let configuration = try? Configuration(members) else {
      preconditionFailure("invalid initial cluster configuration")
    }
    let base = ConfigurationEntry(index: 0, configuration: configuration)
    for member in members { add(member, base) }
    for id in NodeID(count) + 1..<NodeID(count + spares) + 1 {
      add(
        Self.member(id), ConfigurationEntry(index: 0, configuration: Configuration()))
    }
  }

  private func add(_ member: Member, _ base: ConfigurationEntry) {
    nodes.append(
      CoreNode(
        member, base: base, options: optionOverrides[member.id] ?? options,
        seed: seed &* 31 &+ member.id, at: now))
  }

  /// Returns the configuration member that represents a node.
  package static func member(_ id: NodeID) -> Member {
    Member(id: id, incarnation: UID(high: 7, low: id), address: "node-\(id)")
  }

  package func node(_ id: NodeID) -> CoreNode { nodes[Int(id) - 1] }
  package subscript(id: NodeID) -> Status { node(id).status }

  /// The running leader with the highest term, if any.
  package var leader: NodeID? {
    nodes.filter { $0.isUp && $0.status.role == .leader }
      .max { $0.status.hardState.term < $1.status.hardState.term }?.id
  }

  /// A description of an invariant violation, or `nil` if none has occurred.
  package var violation: String? {
    for node in nodes {
      if let violation = node.violations.first { return "node \(node.id): \(violation)" }
    }
    return oracle.violation
  }

  // MARK: Steps

  /// Passes an event to a node.
  package func step(_ id: NodeID, _ event: Event) {
    send(node(id).step(event, at: now))
    settle(id)
  }

  /// Delivers the oldest matching message. Returns `false` if no message matches.
  @discardableResult
  package func deliverOne(where predicate: (Envelope) -> Bool = { _ in true }) -> Bool {
    guard let i = inFlight.firstIndex(where: { predicate($0.envelope) }) else { return false }
    deliver(inFlight.remove(at: i))
    return true
  }

  package func deliver(_ packet: CorePacket) {
    let id = packet.envelope.to
    guard id >= 1, id <= NodeID(nodes.count) else { return }
    send(node(id).step(.received(packet.envelope), with: packet, at: now))
    settle(id)
  }

  /// Delivers matching messages, including newly sent messages, until none remain.
  package func deliver(where predicate: (Envelope) -> Bool = { _ in true }) {
    while deliverOne(where: predicate) {}
  }

  package func drop(where predicate: (Envelope) -> Bool = { _ in true }) {
    inFlight.removeAll { predicate($0.envelope) }
  }

  /// Advances the clock to a node's deadline and fires only that node's timer.
  package func fireTimer(_ id: NodeID) {
    guard let deadline = node(id).deadline else { return }
    now = max(now, deadline)
    step(id, .deadline)
  }

  /// Advances the clock by `time` and fires, in order, the timers that expire in that period.
  /// Messages that match `predicate` are delivered without delay.
  package func advanceTime(_ time: Duration, where predicate: (Envelope) -> Bool = { _ in true }) {
    let end = now + time
    deliver(where: predicate)
    while let next = nextDeadline, next.time <= end {
      now = max(now, next.time)
      step(next.id, .deadline)
      deliver(where: predicate)
    }
    now = end
  }

  /// The earliest deadline of any running node.
  package var nextDeadline: (time: Duration, id: NodeID)? {
    var first: (time: Duration, id: NodeID)?
    for node in nodes {
      guard let deadline = node.deadline else { continue }
      if first.map({ deadline < $0.time }) ?? true { first = (deadline, node.id) }
    }
    return first
  }

  func send(_ packets: [CorePacket]) { inFlight += packets }

  /// Checks invariants after a step. If `autoCompletes` is set, also completes all of the node's
  /// pending work.
  private func settle(_ id: NodeID) {
    let node = node(id)
    oracle.check(node, in: self)
    updateTraceHash(node)
    guard autoCompletes else { return }
    while node.hasWrites || node.hasFetch || node.hasInstall || node.hasUnapplied {
      completeWrites(id)
      completeFetch(id)
      completeInstall(id)
      apply(id)
    }
  }

  private func updateTraceHash(_ node: CoreNode) {
    let status = node.status
    let numbers = [
      UInt64(now.components.attoseconds), UInt64(now.components.seconds), node.id,
      status.hardState.term, status.hardState.vote ?? 0, status.commit, status.last.index,
      status.last.term, UInt64(inFlight.count), UInt64(node.effects.count),
    ]
    for number in numbers {
      var mixed = SplitMix64(seed: traceHash ^ number)
      traceHash = mixed.next()
    }
  }

  package func completeWrites(_ id: NodeID, _ count: Int = .max) {
    send(node(id).completeWrites(count, at: now))
    oracle.check(node(id), in: self)
  }

  package func completeFetch(_ id: NodeID, _ count: Int = 16) {
    send(node(id).completeFetch(count, at: now))
  }

  package func completeInstall(_ id: NodeID) {
    send(node(id).completeInstall(at: now))
    oracle.check(node(id), in: self)
  }

  package func failInstall(_ id: NodeID) { send(node(id).failInstall(at: now)) }

  package func apply(_ id: NodeID, _ count: Int = .max) {
    send(node(id).apply(count, at: now) { oracle.checkApplied($0, by: id) })
  }

  package func crash(_ id: NodeID) { node(id).crash() }

  package func start(_ id: NodeID) {
    node(id).start(at: now)
    settle(id)
  }

  /// Takes a snapshot of a node's state machine.
  ///
  /// - Parameters:
  ///   - id: The node.
  ///   - bytes: The simulated size of the snapshot, or `nil` for a random size.
  package func takeSnapshot(_ id: NodeID, bytes: Int? = nil) {
    let bytes = bytes ?? 1 + Int(snapshotRandom.next() % 2000)
    send(
      node(id).takeSnapshot(bytes: bytes, entriesKept: entriesKept, at: now, using: &snapshotRandom)
    )
    settle(id)
  }

  // MARK: Requests

  package func propose(
    _ id: NodeID, count: Int = 1, bytes: Int = 100, fence: Term? = nil
  ) -> RequestID {
    let request = node(id).newRequest()
    step(id, .propose(Proposal(id: request, count: count, bytes: bytes, fence: fence)))
    return request
  }

  package func read(_ id: NodeID) -> RequestID {
    let request = node(id).newRequest()
    oracle.recordReadStart(request, at: id)
    step(id, .read(request))
    return request
  }

  package func changeMembers(_ id: NodeID, _ change: MembershipChange) -> RequestID {
    let request = node(id).newRequest()
    step(id, .changeMembers(request, change))
    return request
  }

  package func transferLeadership(_ id: NodeID, to target: NodeID) -> RequestID {
    let request = node(id).newRequest()
    step(id, .transferLeadership(request, to: target))
    return request
  }

  package func outcome(_ id: NodeID, _ request: RequestID) -> RequestOutcome? {
    node(id).outcomes[request]
  }

  package func readOutcome(_ id: NodeID, _ request: RequestID) -> CoreNode.ReadOutcome? {
    node(id).reads[request]
  }
}
