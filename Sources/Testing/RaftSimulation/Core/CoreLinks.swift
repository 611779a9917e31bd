// CoreLinks: which links between bare cores are cut, and what waits behind them.
//
// What must always hold: what is held comes through when the links are healed, however old it is by then.

import LogFormat
import Raft

struct CoreLinks {
  private struct Cut {
    var from: NodeID
    var to: NodeID
    /// True if messages wait, false if they are lost.
    var holds: Bool
  }

  private var cuts: [Cut] = []
  private var held: [CorePacket] = []

  mutating func cut(_ links: [(NodeID, NodeID)], holds: Bool) {
    cuts += links.map { Cut(from: $0.0, to: $0.1, holds: holds) }
  }

  /// - Returns: the message, unless its link is cut.
  mutating func pass(_ parcel: CorePacket) -> CorePacket? {
    let envelope = parcel.envelope
    guard let cut = cuts.first(where: { $0.from == envelope.from && $0.to == envelope.to }) else {
      return parcel
    }
    if cut.holds { held.append(parcel) }
    return nil
  }

  /// - Returns: what has waited.
  mutating func heal() -> [CorePacket] {
    defer { self = CoreLinks() }
    return held
  }
}
