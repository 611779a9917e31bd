import LogFormat
import Raft

/// Simulates network partitions in a `CoreCluster`.
///
/// A blocked link either drops messages or delays them until the partition heals.
struct CoreLinks {
  private struct Cut {
    var from: NodeID
    var to: NodeID
    /// Whether messages are delayed instead of dropped.
    var holds: Bool
  }

  private var cuts: [Cut] = []
  private var held: [CorePacket] = []

  mutating func cut(_ links: [(NodeID, NodeID)], holds: Bool) {
    cuts += links.map { Cut(from: $0.0, to: $0.1, holds: holds) }
  }

  /// Returns the packet if its link is open. Otherwise delays or drops the packet and returns
  /// `nil`.
  mutating func pass(_ packet: CorePacket) -> CorePacket? {
    let envelope = packet.envelope
    guard let link = cuts.first(where: { $0.from == envelope.from && $0.to == envelope.to }) else {
      return packet
    }
    if link.holds { held.append(packet) }
    return nil
  }

  /// Unblocks all links and returns the delayed packets, regardless of their age.
  mutating func heal() -> [CorePacket] {
    defer { self = CoreLinks() }
    return held
  }
}
