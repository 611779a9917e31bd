import LogFormat
import Raft

/// Simulates network partitions in a `CoreCluster`.
///
/// A blocked link either drops messages or delays them until the partition heals.
struct CoreLinks {
  private struct BlockedLink {
    var from: NodeID
    var to: NodeID
    /// Whether messages are delayed instead of dropped.
    var delaysMessages: Bool
  }

  private var blockedLinks: [BlockedLink] = []
  private var delayed: [CorePacket] = []

  mutating func block(_ links: [(NodeID, NodeID)], delaysMessages: Bool) {
    blockedLinks += links.map { BlockedLink(from: $0.0, to: $0.1, delaysMessages: delaysMessages) }
  }

  /// Returns the packet if its link is open. Otherwise delays or drops the packet and returns
  /// `nil`.
  mutating func transmit(_ packet: CorePacket) -> CorePacket? {
    let envelope = packet.envelope
    guard let link = blockedLinks.first(where: { $0.from == envelope.from && $0.to == envelope.to })
    else {
      return packet
    }
    if link.delaysMessages { delayed.append(packet) }
    return nil
  }

  /// Unblocks all links and returns the delayed packets, regardless of their age.
  mutating func heal() -> [CorePacket] {
    defer { self = CoreLinks() }
    return delayed
  }
}
