import LogBuffers
import LogFormat
import Raft
import RaftNode
import SimulatedIO

/// Identifies a request across nodes and boots.
struct RequestKey: Hashable {
  var node: NodeID
  var boot: Int
  var request: RequestID

  init(_ member: SimulatedMember, _ request: RequestID) {
    node = member.id
    boot = member.boot
    self.request = request
  }
}

/// A pending request. Reads are tracked separately, by `ClusterOracle`.
enum ClusterRequest {
  /// A node that is not the leader forwards the proposal, and may be elected before the reply.
  case proposal([ProposedEntry], ProposalOptions, isAtLeader: Bool)
  case membershipChange
  case leadershipTransfer
}

// Submits client and operator requests, and passes their outcomes to the oracle.
extension Cluster {
  func resolve(_ id: RequestID, _ outcome: RequestOutcome, _ member: SimulatedMember) {
    guard member.pendingRequests.remove(id.rawValue) != nil,
      let request = requests.removeValue(forKey: RequestKey(member, id))
    else {
      return oracle.recordViolation("node \(member.id) completed request \(id.rawValue) twice")
    }
    switch outcome {
    case .done(let position): checkCompleted(request, at: position)
    case .unknown: report.reach(.unknownOutcome)
    case .rejected(let reason):
      if case .overloaded = reason { report.reach(.overloaded) }
      guard case .proposal(let entries, let options, let isAtLeader) = request else { return }
      oracle.recordRejection(entries)
      if case .unexpectedIndex(let last) = reason {
        checkFailedCondition(options, last, member, isAtLeader: isAtLeader)
      }
    }
  }

  private func checkFailedCondition(
    _ options: ProposalOptions, _ last: LogIndex, _ member: SimulatedMember, isAtLeader: Bool
  ) {
    report.reach(.conditionFailed)
    // If a leader has applied its entire log, its state machine has the last application entry.
    let (machine, node) = (member.stateMachine, member.observation)
    let isKnown = isAtLeader && machine.applied == node.last.index
    if options.expectedLastIndex ?? last == last || isKnown && last != machine.lastDataIndex {
      oracle.recordViolation(
        "node \(member.id) wrongly rejected a proposal because of last index \(last)")
    }
  }

  private func checkCompleted(_ request: ClusterRequest, at position: LogPosition) {
    switch request {
    case .proposal(let entries, let options, _):
      if options.expectedLastIndex != nil { report.reach(.conditionMet) }
      if let fence = options.fence, position.term != fence {
        oracle.recordViolation("a proposal fenced to term \(fence) was committed at \(position)")
      }
      oracle.recordAcknowledgement(entries, through: position.index)
      oracle.checkCommitted(position)
    case .membershipChange:
      oracle.checkCommitted(position)
      report.tally(.changes)
    case .leadershipTransfer: report.tally(.changes)
    }
  }

  /// Assigns an ID to a request and records it as pending.
  private func register(_ request: ClusterRequest, of member: SimulatedMember) -> RequestID {
    let id = member.nextRequestID()
    requests[RequestKey(member, id)] = request
    return id
  }

  /// Proposes entries with random payloads, unless the node is down or halted.
  ///
  /// - Parameters:
  ///   - member: The member that receives the proposal.
  ///   - count: The number of entries.
  ///   - bytes: The size of each payload, which is rounded up to a multiple of 8.
  ///   - options: The kind of the entries and the conditions for appending them.
  func propose(
    to member: SimulatedMember, count: Int = 1, bytes: Int, _ options: ProposalOptions = .init()
  ) {
    guard member.isUp, !member.isHalted else { return }
    let tags = ProposalTag.makeTags(count: count, using: &random)
    let payloads = tags.map { tag in
      var writer = ByteWriter(capacity: bytes + 8)
      writer.u64(tag.rawValue)
      for _ in 1..<(bytes + 7) / 8 { writer.u64(random.next()) }
      return writer.finish()
    }
    let entries = zip(tags, payloads).map {
      ProposedEntry(tag: $0, checksum: CRC32C.checksum($1.span))
    }
    oracle.recordProposal(entries, options)
    let last = member.observation.last
    let request = ClusterRequest.proposal(
      entries, options, isAtLeader: member.observation.role == .leader)
    step(member, .propose(register(request, of: member), payloads, options))
    if oracle.isRejected(tags[0]), member.observation.last != last {
      oracle.recordViolation("node \(member.id) appended entries for a rejected proposal")
    }
  }

  func read(from member: SimulatedMember) {
    guard member.isUp, !member.isHalted else { return }
    let id = member.nextRequestID()
    oracle.recordReadStart(.init(node: member.id, boot: member.boot, read: id))
    step(member, .read(id))
  }

  func changeMembers(_ change: MembershipChange, by member: SimulatedMember) {
    guard member.isUp, !member.isHalted else { return }
    step(member, .changeMembers(register(.membershipChange, of: member), change))
  }

  func transferLeadership(to id: NodeID, from member: SimulatedMember) {
    guard member.isUp, !member.isHalted else { return }
    step(member, .transferLeadership(register(.leadershipTransfer, of: member), to: id))
  }

  func takeSnapshot(of member: SimulatedMember, padding: Int) {
    guard member.isUp, !member.isHalted, member.stateMachine.applied > 0 else { return }
    if latestConfiguration?.configuration.joint != nil { report.reach(.snapshotDuringJoint) }
    // Deliver the captured state after a delay, during which the node keeps applying entries.
    let state = member.stateMachine.encoded(padding: padding)
    let dueTime = time + 1000 + random.next() % 3_000_000
    queue.add(.captured(member.id, member.boot, member.stateMachine, state), at: dueTime)
  }
}
