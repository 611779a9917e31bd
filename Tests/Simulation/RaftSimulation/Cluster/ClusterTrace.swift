package import LogFormat
package import Raft
import RaftNode

/// An event on one node and the resulting state, for checking a run against a specification.
///
/// Every step, start and crash produces one event, so a node's state never changes between its
/// events.
package struct ClusterTraceEvent: Sendable {
  /// The simulation time in nanoseconds.
  package var time: UInt64
  package var node: NodeID
  /// The kind of event, such as `receive`, `timeout`, `propose` or `crash`.
  package var name: String
  /// The received message, if any, and its sender's incarnation.
  package var received: (envelope: Envelope, incarnation: UID)?
  /// The messages sent in this step, in order, including any that were held until a write became
  /// durable.
  package var sent: [Envelope] = []
  /// The current term and vote, or the durable ones if the node is down.
  package var hardState: HardState
  /// The node's status, or `nil` if the node is down.
  package var status: Status?
}

package typealias ClusterObserver = (ClusterTraceEvent) -> Void

extension NodeEvent {
  var traceName: String {
    switch self {
    case .removalReported(let isRemoved): "removal reported: \(isRemoved)"
    case .received: "receive"
    case .deadline: "timeout"
    case .propose: "propose"
    case .read: "read"
    case .changeMembers: "changeMembers"
    case .transferLeadership: "transferLeadership"
    case .jobCompleted: "jobCompleted"
    case .fetched: "fetched"
    case .entryUnreadable: "entryUnreadable"
    case .segmentScrubbed: "segmentScrubbed"
    case .segmentVerified: "segmentVerified"
    case .filesScrubbed: "filesScrubbed"
    case .scrub: "scrub"
    case .readsStalled: "readsStalled"
    case .sleep, .wake, .limitCache, .releaseSpace: "\(self)"
    case .capacityMeasured: "capacityMeasured"
    case .cleanerBlocked: "cleanerBlocked"
    case .captureFailed: "captureFailed"
    case .applied: "applied"
    case .unpinned: "unpinned"
    case .stateMachineFailed: "stateMachineFailed"
    case .peerObservedRollback: "peerObservedRollback"
    case .peerObservedTerm: "peerObservedTerm"
    case .snapshotCaptured: "snapshotCaptured"
    case .snapshotSaved: "snapshotSaved"
    case .snapshotVerified: "snapshotVerified"
    case .snapshotRestored: "snapshotRestored"
    case .fileUnavailable: "fileUnavailable"
    case .notSent: "notSent"
    case .receivedPartialMessage: "receivedPartialMessage"
    case .handshakeCompleted: "handshakeCompleted"
    case .unreachable: "unreachable"
    case .reconnectionFailed: "reconnection failed"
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
  /// Reports an event to the observer, if there is one.
  func trace(
    _ member: SimulatedMember, _ name: String,
    received: (envelope: Envelope, incarnation: UID)? = nil, _ effects: [NodeEffect] = []
  ) {
    guard let observer else { return }
    var event = ClusterTraceEvent(
      time: time, node: member.id, name: name, received: received,
      hardState: member.isUp ? member.status.hardState : member.durableLog.hardState,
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
