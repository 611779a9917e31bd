// Requests: what clients and operators ask of nodes, and what they are told.
//
// What must always hold: every request is answered once; what the answer says goes to the oracle.

import LogBuffers
import LogFormat
import Raft
import RaftNode
import SimulatedIO

/// A request of one life of a node.
struct RequestKey: Hashable {
  var node: NodeID
  var life: Int
  var request: RequestID

  init(_ member: SimulatedMember, _ request: RequestID) {
    node = member.id
    life = member.life
    self.request = request
  }
}

/// What a node was asked for; reads are the oracle's.
enum ClusterRequest {
  /// In one term alone, if there is a fence.
  case proposal([ProposedEntry], fence: Term?)
  case change
  case transfer
}

extension Cluster {
  func resolve(_ id: RequestID, _ outcome: RequestOutcome, _ member: SimulatedMember) {
    guard member.openRequests.remove(id.rawValue) != nil,
      let request = requests.removeValue(forKey: RequestKey(member, id))
    else { return oracle.find("request \(id.rawValue) of node \(member.id) was answered twice") }
    switch outcome {
    case .done(let position): isDone(request, at: position)
    case .unknown: report.reach(.unknownOutcome)
    case .rejected(let refusal):
      if case .overloaded = refusal { report.reach(.overloaded) }
      if case .proposal(let entries, _) = request { oracle.refused(entries) }
    }
  }

  private func isDone(_ request: ClusterRequest, at position: LogPosition) {
    switch request {
    case .proposal(let entries, let fence):
      if let fence, position.term != fence {
        oracle.find("\(position) was wanted in term \(fence) alone")
      }
      oracle.acknowledged(entries, through: position.index)
      oracle.isDone(position)
    case .change:
      oracle.isDone(position)
      report.changes += 1
    case .transfer: report.changes += 1
    }
  }

  /// Gives a request a number, and remembers it.
  private func number(_ request: ClusterRequest, of member: SimulatedMember) -> RequestID {
    let id = member.newRequest()
    requests[RequestKey(member, id)] = request
    return id
  }

  /// - Parameters:
  ///   - member: who is asked.
  ///   - count: how many entries.
  ///   - bytes: of each entry, in words.
  ///   - fence: the only term in which they are wanted; nil for any.
  func propose(to member: SimulatedMember, count: Int = 1, bytes: Int, fence: Term? = nil) {
    guard member.isUp, !member.isHalted else { return }
    let tags = ProposalTag.row(of: count, using: &random)
    let payloads = tags.map { tag in
      var writer = ByteWriter(capacity: bytes + 8)
      writer.u64(tag.rawValue)
      for _ in 1..<(bytes + 7) / 8 { writer.u64(random.next()) }
      return writer.finish()
    }
    let entries = zip(tags, payloads).map {
      ProposedEntry(tag: $0, checksum: CRC32C.checksum($1.span))
    }
    step(
      member, .propose(number(.proposal(entries, fence: fence), of: member), payloads, fence: fence)
    )
  }

  func read(from member: SimulatedMember) {
    guard member.isUp, !member.isHalted else { return }
    let id = member.newRequest()
    oracle.began(.init(node: member.id, life: member.life, read: id))
    step(member, .read(id))
  }

  func change(_ change: MembershipChange, by member: SimulatedMember) {
    guard member.isUp, !member.isHalted else { return }
    step(member, .changeMembers(number(.change, of: member), change))
  }

  func transfer(to id: NodeID, from member: SimulatedMember) {
    guard member.isUp, !member.isHalted else { return }
    step(member, .transfer(number(.transfer, of: member), to: id))
  }

  func takeSnapshot(of member: SimulatedMember, padding: Int) {
    guard member.isUp, !member.isHalted, member.machine.applied > 0 else { return }
    if latest?.configuration.joint != nil { report.reach(.snapshotDuringJoint) }
    // Entries go on being applied while the state is written out.
    let state = member.machine.state(padding: padding)
    let at = time + 1000 + random.next() % 3_000_000
    queue.add(.captured(member.id, member.life, member.machine.applied, state), at: at)
  }
}
