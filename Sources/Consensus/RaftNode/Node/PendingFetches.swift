import LogFormat
import Raft

/// The log reads that a node has requested with `NodeEffect.fetch` and that have not completed.
///
/// Invariant: at most one repair read per peer is in flight.
struct PendingFetches {
  struct Fetch {
    /// The first index to read.
    let first: LogIndex
    /// The node that needs the entries for a repair, which may be this node, or `nil` if the core
    /// requested them.
    let peer: NodeID?
  }

  private var fetches: [FetchID: Fetch] = [:]
  private var lastRepair: UInt64 = 0

  var repairCount: Int { fetches.values.count { $0.peer != nil } }

  /// Registers a read that the core has requested.
  mutating func begin(_ id: FetchID, from first: LogIndex) {
    fetches[id] = Fetch(first: first, peer: nil)
  }

  /// Registers a read for a peer's repair request.
  ///
  /// - Returns: The ID of the read, or `nil` if a read for this peer is already in flight. The ID
  ///   has its top bit set, which distinguishes it from the IDs that the core assigns.
  mutating func beginRepair(for peer: NodeID, from first: LogIndex) -> FetchID? {
    guard !fetches.values.contains(where: { $0.peer == peer }) else { return nil }
    lastRepair += 1
    let id = FetchID(rawValue: 1 << 63 | lastRepair)
    fetches[id] = Fetch(first: first, peer: peer)
    return id
  }

  /// Removes and returns a completed read, or returns `nil` if the ID is unknown.
  mutating func finish(_ id: FetchID) -> Fetch? { fetches.removeValue(forKey: id) }
}
