// MemberNode: a node that belongs to its group, in a box: a noncopyable value has to have one place.
//
// What must always hold: one thread at a time touches it: the one that opens it, then its host's loop.

import DequeModule
import LogFormat
import RaftNode

final class MemberNode: @unchecked Sendable {
  var node: Node
  /// What has happened and was not taken yet, in order.
  var events = Deque<NodeEvent>()
  var isStepping = false
  private var effects: [NodeEffect] = []

  init(_ node: consuming Node) { self.node = node }

  var incarnation: UID { node.incarnation }
  var boot: Boot { node.boot }
  /// The last lives of its directory, this one last.
  var boots: [Boot] { node.boots }

  func step(_ event: consuming NodeEvent, at now: Duration) -> [NodeEffect] {
    effects.removeAll(keepingCapacity: true)
    node.step(event, at: now, into: &effects)
    return effects
  }
}
