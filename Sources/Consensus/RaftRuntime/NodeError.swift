import Raft

/// A fatal error that prevented a node from starting or forced it to stop.
public struct NodeError: Error, Hashable, Sendable, CustomStringConvertible {
  /// A category of failure. Future versions may add codes, so a `switch` needs a `default` case.
  public struct Code: Hashable, Sendable, CustomStringConvertible {
    /// The name of the code.
    public let description: String
    /// The options or certificates are invalid, or the options do not match the data directory.
    public static let invalidOptions = Code(description: "invalidOptions")
    /// The node has already been run. To restart it, create a new instance.
    public static let alreadyRun = Code(description: "alreadyRun")
    /// The database of a `PersistentStateMachine` does not belong to this node's cluster, or has
    /// data that this node cannot adopt.
    public static let foreignDatabase = Code(description: "foreignDatabase")
    /// The node cannot listen on its address, for example because the port is in use.
    public static let listenFailed = Code(description: "listenFailed")
    /// The initial members cannot agree on a new cluster, or cannot replicate its initial state.
    public static let bootstrapFailed = Code(description: "bootstrapFailed")
    /// The node halted after a storage or state machine error. It is safe to restart.
    public static let halted = Code(description: "halted")
    /// The node halted because its data is corrupt or inconsistent with the cluster. Do not restart
    /// it until an operator has investigated.
    public static let inconsistent = Code(description: "inconsistent")
    /// The state machine could not load its checkpoint or snapshot during startup.
    public static let stateMachine = Code(description: "stateMachine")
    /// The operating system could not create a thread.
    public static let threadCreationFailed = Code(description: "threadCreationFailed")
  }

  /// The category of the failure.
  public let code: Code
  /// A human-readable explanation, with a remedy if there is one. The wording may change.
  public let message: String

  package init(code: Code, message: String) {
    self.code = code
    self.message = message
  }

  /// Whether the node halted because a peer has another history.
  package private(set) var isContradicted = false

  /// Creates the error for a halted node. `path`, the data directory, prefixes the message.
  init(_ reason: HaltReason, in path: String? = nil) {
    self.init(
      code: reason.isRestartable ? .halted : .inconsistent,
      message: (path.map { "\($0): " } ?? "") + "\(reason)")
    switch reason {
    case .voteLost, .twoLeaders, .conflictBelowCommit, .outdatedSoleVoter: isContradicted = true
    default: break
    }
  }

  /// The same text as `message`.
  public var description: String { message }
}
