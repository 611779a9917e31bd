import LogBuffers
import LogFormat
import Raft
import RaftNode
import SimulatedIO

// Message delivery. Messages may be lost, delayed, reordered or duplicated, but a node never
// receives an altered message.
extension Cluster {
  func send(_ packet: Packet) {
    let (from, to) = (packet.envelope.from, packet.envelope.to)
    guard to >= 1, to <= NodeID(members.count) else { return }
    // If the recipient is down, the transport detects this for one message in four.
    if !member(to).isUp, random.next() % 4 == 0 {
      if steps % 2 == 0 { scheduleEvent(member(from), .unreachable(to), after: 1000) }
      return scheduleEvent(member(from), .notSent(packet.envelope), after: 1000)
    }
    guard network.consumeSendBudget(from) else { return recordFault(.partition, of: packet) }
    let injectsFaults = faultsEnabled(for: member(from)) || faultsEnabled(for: member(to))
    if injectsFaults {
      // The report is false if the recipient is up.
      if plan.lossesPerThousand > 0, steps % 64 == 0 {
        scheduleEvent(member(from), .reconnectionFailed(to), after: 1000)
      }
      if random.next() % 1000 < plan.lossesPerThousand { return recordFault(.loss, of: packet) }
      if random.next() % 1000 < plan.corruptionsPerThousand { return corrupt(packet) }
    }
    let copies = injectsFaults && random.next() % 1000 < plan.duplicatesPerThousand ? 2 : 1
    if copies == 2 { report.count(.duplication) }
    for _ in 0..<copies {
      var arrival = time + 50_000 + random.next() % (plan.delayMax * 1000)
      if let until = network.stallEnd(from, to), until > arrival {
        arrival = until
        recordFault(.stalledLink, of: packet)
      }
      if network.recordArrival(from, to, at: arrival) { report.count(.reordering) }
      queue.add(.deliver(packet, from: member(from).incarnation), at: arrival)
    }
  }

  private func recordFault(_ fault: ClusterFault, of packet: Packet) {
    report.count(fault)
    switch packet.envelope.message {
    case .preVote, .preVoteReply, .vote, .voteReply: report.count(.lateVote)
    default: break
    }
  }

  /// Flips one bit in the encoded packet, checks that decoding fails, and drops the packet.
  private func corrupt(_ packet: Packet) {
    var bytes = packet.encoded.array
    bytes[Int(random.next() % UInt64(bytes.count))] ^= UInt8(1 << (random.next() % 8))
    if (try? Packet(decoding: Bytes(bytes), group: group)) != nil {
      oracle.recordViolation(
        "a message with a flipped bit decoded successfully: \(packet.envelope)")
    }
    recordFault(.corruption, of: packet)
  }

  func deliver(_ packet: Packet, from incarnation: UID) {
    let member = member(packet.envelope.to)
    let sender = self.member(packet.envelope.from)
    if network.isBlocked(sender.id, member.id) { return recordFault(.partition, of: packet) }
    guard member.isUp, !postponeIfPaused(.deliver(packet, from: incarnation), for: member) else {
      return
    }
    if sender.incarnation == incarnation {
      sender.termSeenByPeers = max(sender.termSeenByPeers, packet.envelope.term)
    }
    // Transports report only large messages in parts. Reporting others is a fault, because the
    // pre-votes of a former leader then count as its heartbeats.
    if steps % 8 == 5, faultsEnabled || !packet.batches.isEmpty {
      step(member, .receivedPartialMessage(packet.envelope.from, from: incarnation))
    }
    // Only decoding finds all configurations among entries. For speed, most other packets skip it.
    guard !packet.batches.isEmpty || steps % 4 == 0 else {
      return step(member, .received(packet, from: incarnation))
    }
    do throws(FormatError) {
      let decoded = try Packet(decoding: packet.encoded, group: group)
      step(member, .received(decoded, from: incarnation))
    } catch {
      oracle.recordViolation("cannot decode message \(packet.envelope): \(error.message)")
    }
  }
}
