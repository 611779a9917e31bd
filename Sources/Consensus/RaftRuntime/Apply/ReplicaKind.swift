package import LogBuffers
package import LogRecovery
package import LogStorage

/// The type of a `ReplicaState`, which determines the format of the state in its snapshots.
///
/// The state starts with an eight-byte magic number and the kind (u8).
package enum ReplicaKind: UInt8, Sendable {
  case log = 1
  case inMemory = 2
  case persistent = 3

  private static let magic = Bytes([0xFF, 0xFF, 0xFF, 0xFF] + Array("RLST".utf8))

  private var typeName: String {
    switch self {
    case .log: "ReplicatedLog"
    case .inMemory: "StateMachine"
    case .persistent: "PersistentStateMachine"
    }
  }

  /// The payload of no-op entries. The first entry of a log is a no-op, so it identifies the kind
  /// of the cluster until there is a snapshot. Logs from before format 1.2 have empty payloads.
  package var noopPayload: Bytes { self == .inMemory ? Bytes() : [rawValue] }

  /// Throws `StateError` unless a node of this kind wrote the first entry of the log.
  func validate(firstEntry payload: Bytes) throws {
    try validate(payload.isEmpty ? .inMemory : ReplicaKind(rawValue: payload[0]), of: "log")
  }

  private func validate(_ kind: ReplicaKind?, of source: String) throws {
    guard kind != self else { return }
    throw StateError(
      description: "the \(source) was written by a \(kind?.typeName ?? "newer version"), but this "
        + "node runs a \(typeName); check the data directory and the cluster's addresses")
  }

  func writePrefix(to writer: inout StateWriter) throws {
    try writer.write(Bytes(Self.magic.array + [rawValue]))
  }

  /// Returns a reader that is positioned after the prefix. A legacy snapshot has no prefix.
  ///
  /// - Throws: `StateError` if the snapshot contains another kind of state.
  package func open(_ state: SnapshotStateReader) throws -> (reader: StateReader, isLegacy: Bool) {
    var reader = StateReader(state)
    let isLegacy = try reader.read(min(8, reader.remaining)) != Self.magic
    try validate(
      isLegacy ? .inMemory : ReplicaKind(rawValue: try reader.read(1)[0]), of: "snapshot")
    return (isLegacy ? StateReader(state) : reader, isLegacy)
  }
}
