import LogFormat

/// Tracks which network links are blocked or stalled. Each link carries one direction only.
struct SimulatedNetwork {
  struct Link: Hashable {
    var from: NodeID
    var to: NodeID
  }

  private var blockedLinks: Set<Link> = []
  private var stalledLinks: [Link: UInt64] = [:]
  /// The number of messages that each node may still send. Nodes without a value are unlimited.
  private var sendBudgets: [NodeID: Int] = [:]
  /// The latest scheduled arrival time on each link.
  private var arrivals: [Link: UInt64] = [:]

  func isBlocked(_ from: NodeID, _ to: NodeID) -> Bool {
    !blockedLinks.isEmpty && blockedLinks.contains(Link(from: from, to: to))
  }

  mutating func block(_ from: NodeID, _ to: NodeID) {
    blockedLinks.insert(Link(from: from, to: to))
  }

  /// Lets a node send `count` more messages and drops its messages after that. As a result, a
  /// broadcast may reach only some of its recipients.
  mutating func silence(_ id: NodeID, after count: Int) { sendBudgets[id] = count }

  func isSilent(_ id: NodeID) -> Bool { sendBudgets[id] == 0 }

  /// Charges one message to the node's send budget. Returns `false` if the message must be dropped.
  mutating func consumeSendBudget(_ id: NodeID) -> Bool {
    guard let remaining = sendBudgets[id] else { return true }
    sendBudgets[id] = max(0, remaining - 1)
    return remaining > 0
  }

  /// Unblocks both directions between two nodes and removes the send limit of `a`.
  mutating func reconnect(_ a: NodeID, _ b: NodeID) {
    sendBudgets[a] = nil
    blockedLinks.remove(Link(from: a, to: b))
    blockedLinks.remove(Link(from: b, to: a))
  }

  /// Returns the time until which the link delays all messages, or `nil` if no stall is set.
  func stallEnd(_ from: NodeID, _ to: NodeID) -> UInt64? {
    stalledLinks.isEmpty ? nil : stalledLinks[Link(from: from, to: to)]
  }

  mutating func stall(_ from: NodeID, _ to: NodeID, until time: UInt64) {
    stalledLinks[Link(from: from, to: to)] = time
  }

  mutating func heal() {
    blockedLinks = []
    stalledLinks = [:]
    sendBudgets = [:]
  }

  /// Records a message's arrival time and returns whether it overtakes an earlier message.
  mutating func recordArrival(_ from: NodeID, _ to: NodeID, at time: UInt64) -> Bool {
    let link = Link(from: from, to: to)
    let last = arrivals[link] ?? 0
    arrivals[link] = max(last, time)
    return time < last
  }
}
