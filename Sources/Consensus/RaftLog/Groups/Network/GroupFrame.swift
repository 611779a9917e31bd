/// A message between two replicas of a group, or a piece of one.
///
///     offset size
///          0    8  the group's generation
///          8    8  the session's number
///         16    1  kind
///         17    1  1 if the group's next frame continues the payload, otherwise 0
///         18    4  n
///         22    n  payload
package struct GroupFrame: Hashable, Sendable {
  package enum Kind: UInt8, Sendable {
    /// A `Hello` that opens a session or repeats its handshake. An urgent one has a request waiting,
    /// and the session of a probe only exchanges handshakes.
    case hello = 1, urgentHello, probe
    case packet
    /// A `SleepNotice`. The first has a term and an index.
    case asleep, awake
    /// The sender has ended its session.
    case close
    /// The recipient's `Hello`, or its reason for ending the session.
    case reply, rejection
    /// The sender has started. It may not know the replicas that have tried to reach it.
    case invitation
    /// Stands for a piece of a packet that has arrived. It is not sent.
    case progress
  }

  package static let headerBytes = 22

  package var group: UInt64
  package var session: UInt64
  package var kind: Kind
  package var payload: Bytes

  package init(_ kind: Kind, group: UInt64, session: UInt64, _ payload: Bytes = Bytes()) {
    (self.kind, self.group, self.session, self.payload) = (kind, group, session, payload)
  }

  var bytes: Int { Self.headerBytes + payload.count }
}
