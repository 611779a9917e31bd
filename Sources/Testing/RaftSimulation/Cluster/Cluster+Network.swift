// The network between nodes: what becomes of a message on its way.
//
// What must always hold: a message arrives as it left, or not at all; what is lost, late or twice is counted.

import LogBuffers
import LogFormat
import Raft
import RaftNode
import SimulatedIO

extension Cluster {
  func send(_ packet: Packet) {
    let (from, to) = (packet.envelope.from, packet.envelope.to)
    guard to >= 1, to <= NodeID(members.count) else { return }
    // Whoever knows that nobody is there says so; mostly nobody knows.
    if !member(to).isUp, random.next() % 4 == 0 {
      if steps % 2 == 0 { later(member(from), .unreachable(to), after: 1000) }
      return later(member(from), .notSent(packet.envelope), after: 1000)
    }
    guard network.mayLeave(from) else { return count(.partition, of: packet) }
    let isHostile = isHostile(to: member(from)) || isHostile(to: member(to))
    if isHostile {
      if random.next() % 1000 < plan.losses { return count(.loss, of: packet) }
      if random.next() % 1000 < plan.corruptions { return corrupt(packet) }
    }
    let copies = isHostile && random.next() % 1000 < plan.duplicates ? 2 : 1
    if copies == 2 { report.count(.duplication) }
    for _ in 0..<copies {
      var at = time + 50_000 + random.next() % (plan.delayMax * 1000)
      if let until = network.clogged(from, to), until > at {
        at = until
        count(.clog, of: packet)
      }
      if network.sent(from, to, arriving: at) { report.count(.reordering) }
      queue.add(.deliver(packet, from: member(from).incarnation), at: at)
    }
  }

  private func count(_ fault: ClusterFault, of packet: Packet) {
    report.count(fault)
    switch packet.envelope.message {
    case .preVote, .preVoteReply, .vote, .voteReply: report.count(.lateVote)
    default: break
    }
  }

  /// A damaged message is refused by whoever decodes it, and is lost.
  private func corrupt(_ packet: Packet) {
    var bytes = packet.encoded.array
    bytes[Int(random.next() % UInt64(bytes.count))] ^= UInt8(1 << (random.next() % 8))
    if (try? Packet(decoding: Bytes(bytes), group: group)) != nil {
      oracle.find("a message with a flipped bit was taken for whole: \(packet.envelope)")
    }
    count(.corruption, of: packet)
  }

  func deliver(_ packet: Packet, from incarnation: UID) {
    let member = member(packet.envelope.to)
    let sender = self.member(packet.envelope.from)
    if network.isCut(sender.id, member.id) { return count(.partition, of: packet) }
    guard member.isUp, !postpone(.deliver(packet, from: incarnation), for: member) else { return }
    if sender.incarnation == incarnation {
      sender.heardTerm = max(sender.heardTerm, packet.envelope.term)
    }
    if steps % 8 == 5 { step(member, .hears(packet.envelope.from, from: incarnation)) }
    // What arrives is bytes.
    guard steps % 4 == 0 else { return step(member, .received(packet, from: incarnation)) }
    do throws(FormatError) {
      let decoded = try Packet(decoding: packet.encoded, group: group)
      step(member, .received(decoded, from: incarnation))
    } catch {
      oracle.find("a message does not decode: \(error.message); \(packet.envelope)")
    }
  }
}
