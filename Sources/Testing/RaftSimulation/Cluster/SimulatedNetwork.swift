// SimulatedNetwork: which links are cut or clogged, in each direction by itself.

import LogFormat

struct SimulatedNetwork {
  struct Link: Hashable {
    var from: NodeID
    var to: NodeID
  }

  private var cut: Set<Link> = []
  private var clogs: [Link: UInt64] = [:]
  /// How many messages of a node still leave.
  private var allowances: [NodeID: Int] = [:]
  /// When the last message of a link arrives.
  private var arrivals: [Link: UInt64] = [:]

  func isCut(_ from: NodeID, _ to: NodeID) -> Bool {
    !cut.isEmpty && cut.contains(Link(from: from, to: to))
  }

  mutating func cut(_ from: NodeID, _ to: NodeID) { cut.insert(Link(from: from, to: to)) }

  /// Nothing more leaves a node once it has sent `count` messages: others have a part of what it had to say.
  mutating func silence(_ id: NodeID, after count: Int) { allowances[id] = count }

  func isSilent(_ id: NodeID) -> Bool { allowances[id] == 0 }

  /// - Returns: false if the message is lost.
  mutating func mayLeave(_ id: NodeID) -> Bool {
    guard let left = allowances[id] else { return true }
    allowances[id] = max(0, left - 1)
    return left > 0
  }

  /// Both hear each other again.
  mutating func join(_ a: NodeID, _ b: NodeID) {
    allowances[a] = nil
    cut.remove(Link(from: a, to: b))
    cut.remove(Link(from: b, to: a))
  }

  /// Until when nothing arrives on a link.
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

  /// Notes a message that is on its way.
  ///
  /// - Returns: true if it overtakes another one.
  mutating func sent(_ from: NodeID, _ to: NodeID, arriving time: UInt64) -> Bool {
    let link = Link(from: from, to: to)
    let last = arrivals[link] ?? 0
    arrivals[link] = max(last, time)
    return time < last
  }
}
