// ReplicatedLogOptions: what a node is started with.

public import CoreMetrics
public import LogFormat
public import Logging
import Raft
public import RaftNode

public struct ReplicatedLogOptions: Sendable {
  public var id: NodeID
  /// The node's directory.
  public var path: String
  /// All founders of the group, this node among them, the same on each of them. Once the group is there
  /// they are hints where to look for it. Of a node that joins one only its own address is needed.
  public var peers: [PeerAddress]
  /// Where members of the group are reached that the node is to join, whatever their ids; empty for a founder.
  /// The node takes part once a member has added it (`ReplicatedLog.add`).
  public var join: [PeerAddress] = []
  public var node = NodeOptions()
  /// How long a request waits for a leader before it fails with `notLeader`. Zero disables waiting.
  ///
  /// The wait covers startup, elections and leadership transfers. It does not limit the time that
  /// a leader takes to commit a request that it has accepted.
  public var leaderTimeout = ReplicatedLogOptions.defaultLeaderTimeout
  /// Ten seconds.
  public static let defaultLeaderTimeout = Duration.seconds(10)
  public var logger: Logger
  /// Where the node counts what it does.
  public var metrics: any MetricsFactory

  public init(
    id: NodeID, path: String, peers: [PeerAddress], logger: Logger,
    metrics: any MetricsFactory = MetricsSystem.factory
  ) {
    self.id = id
    self.path = path
    self.peers = peers
    self.logger = logger
    self.metrics = metrics
  }

  /// Where this node listens; nil if the peers do not say it.
  var own: PeerAddress? { peers.first { $0.id == id } }
}

/// Why a node did not start, or stopped by itself.
public struct NodeError: Error, Sendable, CustomStringConvertible {
  public struct Code: Hashable, Sendable {
    let name: String
    /// The settings contradict each other.
    public static let invalidOptions = Code(name: "invalidOptions")
    /// Its own address cannot be listened on.
    public static let address = Code(name: "address")
    /// These directories become no group.
    public static let forming = Code(name: "forming")
    /// The node has halted, and may be started again.
    public static let halted = Code(name: "halted")
    /// The node has halted, and must not be started again before somebody has looked: what it holds, or its group,
    /// contradicts itself.
    public static let unsound = Code(name: "unsound")
    /// The state machine does not take its state.
    public static let stateMachine = Code(name: "stateMachine")
    /// The system has no more threads.
    public static let threads = Code(name: "threads")
  }

  public let code: Code
  /// What happened, and what to do.
  public let message: String

  package init(code: Code, message: String) {
    self.code = code
    self.message = message
  }

  /// - Parameter place: the node's directory, where the reason does not name it.
  init(_ reason: HaltReason, in place: String? = nil) {
    self.init(
      code: reason.isRestartable ? .halted : .unsound,
      message: (place.map { "\($0): " } ?? "") + "\(reason)")
  }

  public var description: String { message }
}
