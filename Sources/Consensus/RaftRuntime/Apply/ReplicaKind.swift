package import LogBuffers
import LogStorage

/// The type of a `ReplicaState`, which determines the format of its entries and snapshots.
///
/// Values below 4 belong to earlier formats, which are refused.
package enum ReplicaKind: UInt8, Sendable {
  case log = 4
  case inMemory = 5
  case persistent = 6
  /// The format of `inMemory`. The server has its own kind, because `raftlog serve` can be given
  /// the directory of any application.
  case server = 7

  private var typeName: String {
    switch self {
    case .log: "ReplicatedLog"
    case .inMemory: "StateMachine"
    case .persistent: "PersistentStateMachine"
    case .server: "raftlog server"
    }
  }

  /// The payload of no-op entries. The first no-op identifies the kind of the cluster until there is
  /// a snapshot.
  ///
  /// Control entries may follow, each with its size (u32); see `Node.openingPayload`. The node adds
  /// the ID of the epoch.
  package var noopPayload: Bytes { [rawValue] }

  /// Throws `StateError` unless `stored` is the value of this kind.
  func validate(_ stored: UInt8?, of source: String) throws(StateError) {
    guard stored != rawValue else { return }
    guard let other = stored.flatMap(ReplicaKind.init) else {
      throw StateError(
        description: "the \(source) has a format that this release of raftlog cannot read; use the "
          + "release that wrote it")
    }
    throw StateError(
      description: "the \(source) was written by a \(other.typeName), but this node runs a "
        + "\(typeName); check the data directory and the cluster's addresses")
  }
}
