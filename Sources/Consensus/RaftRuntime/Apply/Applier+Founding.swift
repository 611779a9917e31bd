import LogBuffers
import LogFormat
import LogStorage

// Replicates the state that the application passes in. It becomes the state at index 1, either
// through entry 1 or through a sole founder's snapshot. Call these methods during startup.
extension Applier {
  /// The control entries with which this node's no-op must start an empty log.
  ///
  /// - Throws: `NodeError` if the state is too large for an entry.
  func firstEntries(entryBytesMax: Int) throws -> [ControlEntry] {
    guard hasInitialState else { return [] }
    // Leave room in the batch and in its message.
    let bytesMax = min(entryBytesMax, Layout.entryBytesMax / 2)
    var bytes: [UInt8] = []
    var writer = StateWriter { block in
      bytes += block.array
      guard bytes.count > bytesMax else { return }
      throw NodeError(
        code: .bootstrapFailed,
        message: "the initial state is larger than an entry (limit \(bytesMax) bytes); start one "
          + "node with an empty data directory and no other members, and then add the others")
    }
    try mutate { $0.control.founderVersion = supportedVersion }
    try capture().1(&writer)
    try writer.flush()
    return [.initialState(Bytes(bytes))]
  }

  /// Saves a checkpoint in a new database, so that entry 1 can contain a complete snapshot of it.
  func saveFirstCheckpoint() throws { try mutate { try $0.finishBatch(at: 0) } }

  /// Returns the state that a sole founder must store as a snapshot, or `nil` if entry 1 suffices.
  func foundingState(of group: UID, entryBytesMax: Int) throws -> StateCapture? {
    let fitsInEntry = { (try? self.firstEntries(entryBytesMax: entryBytesMax)) != nil }
    if kind != .persistent, fitsInEntry() { return nil }
    try mutate { try $0.adopt(into: group) }
    return try capture().1
  }

  /// Throws if the state has data that a new node would ignore, because it is not a sole founder.
  func requireNoData() throws { try mutate { try $0.requireNoData() } }

  /// Throws unless entry 1 has the initial state. Otherwise, each node would use its own.
  func requireInitialState(in controls: [ControlEntry]) throws {
    guard hasInitialState else { return }
    if case .initialState? = controls.first { return }
    throw StateError(
      description:
        "the log does not begin with an initial state, so it belongs to a server, or was "
        + "restored or recovered without any entries; use another data directory")
  }
}
