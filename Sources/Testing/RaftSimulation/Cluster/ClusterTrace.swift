// ClusterTrace: what happens in a history, event by event, for those who hold it against a specification.
//
// What must always hold: each step of a node is one event, with all that it says when it leaves; crashes
// and starts are events as well, so that nothing of a node's state changes between two of its events.

package import LogFormat
package import Raft
import RaftNode

/// Something that happened to a node, and how it stands since.
package struct ClusterTraceEvent: Sendable {
  /// Virtual nanoseconds.
  package var time: UInt64
  package var node: NodeID
  /// What happened: `receive`, `timeout`, `propose`, `crash`, ...
  package var name: String
  /// The message that came, and the directory that it came from.
  package var received: (envelope: Envelope, incarnation: UID)?
  /// Messages that left, in order: those of this step, and those that waited for what it made durable.
  package var sent: [Envelope] = []
  /// Term and vote, as the disk has them where the node is down.
  package var hardState: HardState
  /// nil for a node that is down.
  package var status: Status?
}

package typealias ClusterObserver = (ClusterTraceEvent) -> Void

extension NodeEvent {
  var traceName: String {
    switch self {
    case .received: "receive"
    case .deadline: "timeout"
    case .propose: "propose"
    case .read: "read"
    case .changeMembers: "changeMembers"
    case .transfer: "transfer"
    case .finished: "written"
    case .fetched: "fetched"
    case .unreadable: "unreadable"
    case .examined: "examined"
    case .inspected: "inspected"
    case .scrub: "scrub"
    case .applied: "applied"
    case .stateMachineFailed: "stateMachineFailed"
    case .wasHeard: "wasHeard"
    case .captured: "captured"
    case .saved: "saved"
    case .verified: "verified"
    case .restored: "restored"
    case .fileGone: "fileGone"
    case .notSent: "notSent"
    case .hears: "hears"
    case .unreachable: "unreachable"
    case .close: "close"
    }
  }

  var receivedMessage: (envelope: Envelope, incarnation: UID)? {
    if case .received(let packet, let incarnation) = self {
      (packet.envelope, incarnation)
    } else {
      nil
    }
  }
}

extension Cluster {
  /// Tells the observer of a step that was taken.
  func trace(
    _ member: SimulatedMember, _ name: String,
    received: (envelope: Envelope, incarnation: UID)? = nil, _ effects: [NodeEffect] = []
  ) {
    guard let observer else { return }
    var event = ClusterTraceEvent(
      time: time, node: member.id, name: name, received: received,
      hardState: member.isUp ? member.status.hardState : member.durable.hardState,
      status: member.isUp ? member.status : nil)
    for effect in effects {
      switch effect {
      case .send(let packet): event.sent.append(packet.envelope)
      case .sendChunk(let envelope, _): event.sent.append(envelope)
      default: break
      }
    }
    observer(event)
  }
}
