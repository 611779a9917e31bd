import LogFormat

/// Tracks which network links are blocked or stalled. Each link carries one direction only.
struct SimulatedNetwork {
  struct Link: Hashable {
    var from: NodeID
    var to: NodeID
  }

  private var cut: Set<Link> = []
  private var clogs: [Link: UInt64] = [:]
  /// The number of messages that each node may still send. Nodes without a value are unlimited.
  private var allowances: [NodeID: Int] = [:]
  /// The latest scheduled arrival time on each link.
  private var arrivals: [Link: UInt64] = [:]

  func isCut(_ from: NodeID, _ to: NodeID) -> Bool {
    !cut.isEmpty && cut.contains(Link(from: from, to: to))
  }

  mutating func cut(_ from: NodeID, _ to: NodeID) { cut.insert(Link(from: from, to: to)) }

  /// Drops all messages from a node after the next `count`, which can interrupt a broadcast
  /// partway.
  mutating func silence(_ id: NodeID, after count: Int) { allowances[id] = count }

  func isSilent(_ id: NodeID) -> Bool { allowances[id] == 0 }

  /// Charges one message to the node's send budget. Returns `false` if the message must be dropped.
  mutating func mayLeave(_ id: NodeID) -> Bool {
    guard let remaining = allowances[id] else { return true }
    allowances[id] = max(0, remaining - 1)
    return remaining > 0
  }

  /// Unblocks both directions between two nodes and removes the send limit of `a`.
  mutating func join(_ a: NodeID, _ b: NodeID) {
    allowances[a] = nil
    cut.remove(Link(from: a, to: b))
    cut.remove(Link(from: b, to: a))
  }

  /// Returns the time until which the link delays all messages, or `nil` if no stall is set.
  func clogged(_ from: NodeID, _ to: NodeID) -> UInt64? {
    clogs.isEmpty ? nil : clogs[Link(from: from, to: to)]
  }

  mutating func clog(_ from: NodeID, _ to: NodeID, until time: UInt64) {
    clogs[Link(from: from, to: to)] = time
  }

  mutating func heal() {
    cut = []
    clogs = [:]
    allowances = [:]
  }

  /// Records a message's arrival time and returns whether it overtakes an earlier message.
  mutating func sent(_ from: NodeID, _ to: NodeID, arriving time: UInt64) -> Bool {
    let link = Link(from: from, to: to)
    let last = arrivals[link] ?? 0
    arrivals[link] = max(last, time)
    return time < last
  }
}
