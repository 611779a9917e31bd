package import LogFormat
package import LogStorage
package import Raft
package import RaftNode

/// A serial queue for blocking work. Each lane has its own thread in production.
package enum HostLane: Hashable, Sendable, CaseIterable {
  /// Writes and syncs the log.
  case writer
  /// Preallocates, seals and deletes segments.
  case background
  /// Writes files that are received from peers, and publishes and deletes snapshots.
  case snapshots
  /// Runs long, throttled operations: writing captured state and scrubbing.
  case capture
  /// Reads entries and snapshots.
  case reader
  /// Runs the state machine.
  case stateMachine
  /// Runs slow reads on a copy of the state. Its thread starts on first use.
  case query
  /// Hashes the state for comparisons, which can take long. Its thread starts on first use.
  case digest
  /// Calls the archive's store, which may block indefinitely. Its thread starts on first use.
  case archive

  /// The lanes that every node uses, and that a shutdown waits for.
  package static var essential: [HostLane] {
    allCases.filter { ![.query, .digest, .archive].contains($0) }
  }
}

/// The environment of a node: an event loop, clocks, lanes for blocking work and the network.
///
/// `TCPHost` uses real threads and sockets. `SimulatedHost` runs in a deterministic simulation.
///
/// Invariants:
/// - The event loop and each lane run their work serially. Apart from timers, work runs in
///   submission order.
/// - If `execute` returns true, the work runs even if the host is shutting down.
package protocol NodeHost: AnyObject, Sendable {
  /// The current time of a monotonic clock.
  var now: Duration { get }
  /// Milliseconds since the Unix epoch, for the times of entries. Raft does not depend on it.
  var wallClockMilliseconds: UInt64 { get }
  var isOnLoop: Bool { get }
  /// Shares the event loop between the node and its clients. Use it on the event loop.
  var turns: TurnScheduler { get }
  /// The queue for the node's log messages, or nil to call the log handler directly.
  var messageQueue: LogMessageQueue? { get }
  /// Returns a random number. The host supplies randomness so that simulations are reproducible.
  func nextRandom() -> UInt64
  /// Submits work to the event loop.
  ///
  /// - Returns: False if the host has shut down, in which case the work never runs.
  @discardableResult
  func execute(_ work: @escaping @Sendable () -> Void) -> Bool
  /// Schedules work on the event loop for when `now` reaches `time`. Call this on the event loop.
  func execute(at time: Duration, _ work: @escaping @Sendable () -> Void)
  /// Submits work to a lane.
  ///
  /// - Returns: False if the host has shut down or cannot start the lane's thread. The work then
  ///   never runs.
  @discardableResult
  func execute(on lane: HostLane, _ work: @escaping @Sendable () -> Void) -> Bool
  /// Returns a number that increases whenever a lane starts a work item, or nil while it is idle.
  func progress(of lane: HostLane) -> UInt64?
  /// Blocks the calling lane, to throttle its disk I/O.
  func sleep(_ time: Duration)
  /// Stops accepting work and waits for the submitted work of the loop and the essential lanes.
  func shutdown() async
  /// Registers a handler that runs on the event loop if the loop's owner shuts it down before
  /// `shutdown` is called. Call this on the event loop.
  func onLoopExit(_ handler: @escaping @Sendable () -> Void)

  // MARK: Networking (event loop only)

  /// Starts accepting connections from peers at `localAddress`, as soon as that is available.
  func listen(as localAddress: PeerAddress, _ delegate: any PeerDelegate)
  /// Maintains a connection to a peer at one of its candidate addresses, which are tried in order.
  ///
  /// All addresses must have the peer's ID. An existing connection to any of them is kept.
  func connect(_ addresses: [PeerAddress])
  /// Closes the outbound connection to a peer and stops reconnecting.
  func disconnect(_ peer: NodeID)
  /// Queues a packet until the next `flush`.
  ///
  /// - Returns: False if the packet was dropped.
  func send(_ packet: Packet) -> Bool
  func flush()
  /// Repeats the handshake on all outbound connections, with the node's current identity.
  func announce()
  /// Closes all outbound connections and stops listening.
  func closeAll()
}

extension NodeHost {
  /// No queue, because a queue has a thread, and a simulation must be deterministic.
  package var messageQueue: LogMessageQueue? { nil }

  /// Does nothing, which is correct for a host that owns its event loop.
  package func onLoopExit(_ handler: @escaping @Sendable () -> Void) {}
}

/// The callbacks from the transport to a node. They run on the node's event loop.
package protocol PeerDelegate: AnyObject, Sendable {
  /// The handshake that this node sends on each outbound connection.
  var hello: Hello { get }
  /// Returns this node's reply to the handshake on an inbound connection. Send a reply with
  /// `isRejection` even if the handshake was rejected. Its recipient validates it, but stays closed.
  func handshakeReply(to hello: Hello) -> Hello
  /// Validates the handshake on an inbound connection.
  func validateHandshake(inbound hello: Hello) throws(HandshakeError)
  /// Validates the reply to this node's handshake on an outbound connection.
  ///
  /// The ID of `address` is 0 if any node may reply at that address.
  func validateHandshake(_ hello: Hello, at address: PeerAddress) throws(HandshakeError)
  /// Returns true if this node's configuration has a member with the peer's ID and incarnation.
  func isMember(_ peer: PeerIdentity) -> Bool
  /// The group ID that packets must have, or nil while the node accepts no packets.
  var acceptedGroup: UID? { get }
  /// Processes a packet from the peer with the given incarnation.
  func received(_ packet: Packet, from incarnation: UID) throws(ProtocolViolation)
  /// Called periodically while a large frame is arriving. This tells the node that the sender is
  /// alive, even though the sender's heartbeats are queued behind the frame.
  func receivedPartialFrame(_ peer: NodeID, from incarnation: UID)
  /// Called when the outbound connection to a peer is lost.
  func connectionLost(_ peer: NodeID)
  /// Called when an attempt to connect to a peer has failed.
  func connectionFailed(_ peer: NodeID)
  /// Called when the last inbound connection from the peer's incarnation has closed.
  func inboundClosed(_ peer: PeerIdentity)
  /// Called if the listening socket cannot be bound.
  func listenFailed(_ reason: String)
}

extension PeerDelegate {
  package func connectionFailed(_ peer: NodeID) {}
}
