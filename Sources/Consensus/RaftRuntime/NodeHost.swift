// NodeHost: where a node lives: a loop on which everything about it happens, a clock, threads that may block, and
// the way to its peers. One host runs on sockets and real threads, another in a simulated world.
//
// What must always hold: the loop does one thing at a time, in the order in which it was asked, and so does each
// lane; what was taken is done, also where the host is ending.

package import LogFormat
package import Raft
package import RaftNode

/// A thread that may block.
package enum HostLane: Hashable, Sendable, CaseIterable {
  case writer
  case background
  case snapshots
  /// Writes the state machine's state, for as long as that takes.
  case capture
  /// Reads entries and snapshots.
  case reader
  case machine
}

package protocol NodeHost: AnyObject, Sendable {
  /// A monotonic time.
  var now: Duration { get }
  /// Milliseconds since 1970, for entries that want to know. Nothing in the protocol depends on it.
  var timeOfDay: UInt64 { get }
  var isOnLoop: Bool { get }
  /// A random number: chance belongs to the place, too.
  func nextRandom() -> UInt64
  /// Has work done on the loop.
  ///
  /// - Returns: false if the host has ended, and it will not be done.
  @discardableResult
  func execute(_ work: @escaping @Sendable () -> Void) -> Bool
  /// Has work done on the loop once the time has come.
  func execute(at time: Duration, _ work: @escaping @Sendable () -> Void)
  /// Has work done on a lane.
  ///
  /// - Returns: false if the host has ended, and it will not be done.
  @discardableResult
  func execute(on lane: HostLane, _ work: @escaping @Sendable () -> Void) -> Bool
  /// Lets time pass, on a lane: somebody else is to have the disk.
  func sleep(_ time: Duration)
  /// The node is over: what was taken is done when this returns, and no more is taken.
  func shutdown() async

  // MARK: Peers, on the loop

  /// Begins to listen.
  func listen(as own: PeerAddress, _ delegate: any PeerDelegate)
  /// A peer is reached at one of these places from now on, which all have its id; the likeliest comes first. A connection
  /// that there is to one of them stays.
  func connect(_ places: [PeerAddress])
  /// Nothing more is said to a peer.
  func disconnect(_ peer: NodeID)
  /// Sends a packet with the next `flush`.
  ///
  /// - Returns: false if it is lost.
  func send(_ packet: Packet) -> Bool
  func flush()
  /// Tells all peers how this node stands now.
  func announce()
  /// Ends all connections.
  func closeAll()
}

/// What the way to the peers asks and tells a node; on its loop.
package protocol PeerDelegate: AnyObject, Sendable {
  /// What this node says first on each connection that it makes.
  var hello: Hello { get }
  /// What it says to whoever greets it.
  func answer(to hello: Hello) -> Hello
  /// Validates the handshake on an inbound connection.
  func validateHandshake(by hello: Hello) throws(HandshakeError)
  /// Validates the reply to this node's handshake on an outbound connection.
  ///
  /// The ID of `place` is 0 if any node may reply at that address.
  func validateHandshake(_ hello: Hello, at place: PeerAddress) throws(HandshakeError)
  /// True for the directory of a member, as far as this node knows the group.
  func isMember(_ peer: PeerIdentity) -> Bool
  /// The group whose packets are taken; nil while there is none.
  var acceptedGroup: UID? { get }
  /// Processes a packet from the peer with the given incarnation.
  func received(_ packet: Packet, from incarnation: UID) throws(ProtocolViolation)
  /// Something long that a peer says is arriving; told now and then until it is there.
  func receivedPartialFrame(_ peer: NodeID, from incarnation: UID)
  /// The connection to a peer broke.
  func lost(_ peer: NodeID)
  /// Nobody speaks for this directory any more.
  func inboundClosed(_ peer: PeerIdentity)
  /// Nobody can reach this node.
  func cannotListen(_ reason: String)
}
