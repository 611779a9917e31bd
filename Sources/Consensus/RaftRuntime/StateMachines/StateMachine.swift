import LogBuffers
public import LogFormat
public import LogStorage
package import RaftNode

/// The types that `StateMachine` and `PersistentStateMachine` have in common. Conform to one of
/// those two protocols.
public protocol StateMachineProtocol: SendableMetatype {
  /// A request to change the state, which is stored in the log.
  associatedtype Command: Sendable
  /// The result of a command, which `ReplicatedStateMachine.perform` returns to its caller.
  associatedtype Output: Sendable

  /// The highest version of the state and its commands that this program supports, from 1 through
  /// 10,000. The default is 1.
  ///
  /// Add 1 in a release that changes the state, adds a command or changes the effect of one. The
  /// cluster activates a version once all members are running and support it. A program that does
  /// not support the active version stops with an error.
  static var supportedVersion: Int { get }

  /// Returns the version that introduced a command. The default is 1.
  ///
  /// Until that version is active, `ReplicatedStateMachine.perform` rejects the command with
  /// `inactiveVersion`.
  ///
  /// - Parameter command: The command that is about to be proposed.
  static func requiredVersion(for command: Command) -> Int

  /// Returns whether a command only deletes data or releases retained commands.
  ///
  /// The cluster never rejects these commands for lack of space, although they may have to wait.
  /// While its disks are full, it rejects all others with `storage`. The default is `false`.
  ///
  /// - Parameter command: The command that is about to be proposed.
  static func freesSpace(_ command: Command) -> Bool
}

extension StateMachineProtocol {
  /// Always 1.
  public static var supportedVersion: Int { 1 }

  /// Always 1.
  ///
  /// - Parameter command: The command that is about to be proposed.
  public static func requiredVersion(for command: Command) -> Int { 1 }

  /// Always `false`, so every command is rejected while the disks are full.
  ///
  /// - Parameter command: The command that is about to be proposed.
  public static func freesSpace(_ command: Command) -> Bool { false }
}

/// State in memory that is replicated by applying the same commands, in order, on every node.
///
///     struct Counter: StateMachine, Codable {
///       var value = 0
///       mutating func apply(_ amount: Int, context: CommandContext) -> Int {
///         value += amount
///         return value
///       }
///     }
///
/// A state machine must be deterministic. The effect of a command may depend only on the command
/// and the current state, and not on a clock, random numbers or the iteration order of a
/// dictionary. Use `CommandContext.time`, and put random values in the command.
///
/// After a restart, the node rebuilds the state from its snapshot and log. A state machine that
/// is `Codable` and `Sendable` gets JSON snapshots by default. For state on disk, see
/// `PersistentStateMachine`.
///
/// The node calls the state machine serially on a dedicated thread, so it needs no locks.
public protocol StateMachine<Command, Output>: StateMachineProtocol {
  /// A request to change the state, which is stored in the log.
  associatedtype Command
  /// The result of a command.
  associatedtype Output

  /// Applies a committed command to the state.
  ///
  /// Report an invalid command in the output instead of throwing. Every node applies the same
  /// command, so throwing would halt the entire cluster.
  ///
  /// - Parameters:
  ///   - command: The next command in log order.
  ///   - context: The position of the command in the log.
  /// - Returns: The output for the caller that proposed the command.
  /// - Throws: Any error, to halt this node. The log stays intact, and the node can be restarted
  ///   once the cause is fixed.
  mutating func apply(_ command: Command, context: CommandContext) throws -> Output

  /// Converts the state from the previous version. The default does nothing.
  ///
  /// Every replica calls this method at the same point in the log, once for each version and in
  /// order. The initial state has version 1, so a new cluster runs the migrations too. Like `apply`,
  /// a migration must be deterministic.
  ///
  /// - Parameter version: The version that becomes active, from 2.
  /// - Throws: Any error, to halt this node. The migration runs again after a restart.
  mutating func migrate(to version: Int) throws

  /// Captures the current state for a snapshot.
  ///
  /// No commands are applied during this call, so make only a cheap copy, such as a copy-on-write
  /// value, and serialize it in the returned closure.
  ///
  /// - Returns: A closure that writes the captured state while later commands are applied. The node
  ///   may discard it without calling it.
  /// - Throws: Any error, to abandon this snapshot. The node keeps running, unless it is founding a
  ///   cluster and needs the snapshot to replicate the initial state.
  func snapshot() throws -> StateCapture

  /// Replaces the entire state with the contents of a snapshot.
  ///
  /// - Parameter reader: The bytes that `snapshot()` produced on this or another node.
  /// - Throws: Any error, to halt this node.
  mutating func restore(from reader: inout StateReader) throws

  /// Captures the current state for `ClusterNode.verifyReplicas()`. The default throws.
  ///
  /// No commands are applied during this call, so make only a cheap copy, as in `snapshot()`.
  ///
  /// - Returns: A closure that feeds the captured state to a hasher while later commands are
  ///   applied. The node may discard it without calling it.
  /// - Throws: Any error, to give no answer in this comparison. The node keeps running.
  func digest() throws -> StateDigest

  /// The index of the oldest command that the log must keep. The default, `nil`, keeps none.
  ///
  /// Every replica keeps the commands from this index onward, so the state can refer to them by
  /// index instead of copying them. Read them with `ReplicatedStateMachine.command(at:)`. The value
  /// must be derived from the replicated state. A command that has been released cannot be retained
  /// again.
  var firstRetainedIndex: LogIndex? { get }
}

extension StateMachine {
  /// Does nothing.
  ///
  /// - Parameter version: The version that becomes active.
  public mutating func migrate(to version: Int) throws {}

  /// Always `nil`, so the log is compacted after each snapshot.
  public var firstRetainedIndex: LogIndex? { nil }

  /// Always throws, because no encoding is known to be the same for all equal states.
  public func digest() throws -> StateDigest { throw ReplicatedLogError.noDigest }
}

extension StateMachine where Self: Codable & Sendable {
  /// Copies the state, and encodes it as JSON in the background. A class uses `immediateSnapshot()`.
  ///
  /// The snapshot fails if a struct encodes an instance of a class, because it could include the
  /// effects of later commands. A custom `encode(to:)` can hide such an instance from this check.
  public func snapshot() throws -> StateCapture {
    guard !(Self.self is AnyClass) else { return immediateSnapshot() }
    let codec = LogCodec.json(Self.self)
    return { [self] in
      try LogCodec.requireValueSemantics(of: self)
      try $0.write(codec.requireDecodable(codec.encode(self)))
    }
  }

  /// Encodes the state as JSON before it returns, for a state that contains instances of classes.
  ///
  ///     func snapshot() -> StateCapture { immediateSnapshot() }
  ///
  /// Commands wait in the meantime, on the order of a second for 10 MB. Keep that well below the
  /// stall timeout, at which requests fail and the leader steps down.
  public func immediateSnapshot() -> StateCapture {
    let codec = LogCodec.json(Self.self)
    let json = Result { try codec.encode(self) }
    return { try $0.write(codec.requireDecodable(json.get())) }
  }

  /// Decodes the state from JSON. A missing or unknown field is an error, except for the extra
  /// fields of a newer program, which cannot affect the state before its version is active.
  public mutating func restore(from reader: inout StateReader) throws {
    // The fields of a newer founder have initial values, which an upgrade would not bring back.
    let isAhead =
      max(reader.version, reader.founderVersion) <= Self.supportedVersion
      && Self.supportedVersion < reader.writerVersion
    self = try LogCodec.json(Self.self, ignoringUnknownFields: isAhead).decode(reader.readAll())
  }
}

/// A state machine that keeps data in the log, and proposes the oldest live data again to advance
/// `firstRetainedIndex`. Only such a state machine can free space among retained entries.
package protocol RelocatingStateMachine {
  /// The node reads this after each batch.
  var liveData: LiveData { get }
}

extension RelocatingStateMachine {
  /// The getter of `liveData`. Casting it once avoids boxing the state for each batch.
  static var estimator: Any { { (machine: Self) in machine.liveData } }
}

/// A state machine that issues identifiers, which must differ from those in any lost entries.
package protocol RecoveryObserver {
  /// Called before the first command after a restore or a quorum recovery, with a random value.
  mutating func didRecover(nonce: UInt64)
}

/// A state machine that starts empty on every node, so that its initial state is not replicated.
package protocol InitiallyEmpty {}

/// The state machine of `raftlog serve`. See `ReplicaKind.server`.
package protocol ServerStateMachine: InitiallyEmpty {}
