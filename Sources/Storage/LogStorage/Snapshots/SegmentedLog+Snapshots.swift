public import LogFormat

extension SegmentedLog {
  /// The index of the last entry that the newest snapshot includes, or `nil` if there is none.
  public var snapshotIndex: LogIndex? { snapshots.newest?.index }

  /// Saves a state as JSON. See `SegmentedLog.saveSnapshot(through:_:)`.
  public func saveSnapshot<State: Codable & Sendable>(_ state: State, through index: LogIndex)
    async throws(LogError)
  {
    try await saveSnapshot(state, codec: .json(State.self), through: index)
  }

  /// Saves a state with a codec. See `SegmentedLog.saveSnapshot(through:_:)`.
  public func saveSnapshot<State: Sendable>(
    _ state: State, codec: LogCodec<State>, through index: LogIndex
  ) async throws(LogError) {
    try await saveSnapshot(through: index) {
      try $0.write(codec.requireDecodable(codec.encode(state)))
    }
  }

  /// Streams a state into a snapshot, then trims the log through the previous snapshot.
  ///
  /// The snapshot is atomic, and is durable and verified when this method returns, regardless of
  /// the sync mode. The previous snapshot and the entries after it remain as a fallback. Call
  /// `trim(before:)` to delete those entries sooner.
  ///
  /// Appends and reads continue during a save. Saves run one at a time, and a save has no effect if
  /// a snapshot with a higher index exists. After an error, the log has the old or new snapshot.
  ///
  /// Recovery and restore can replay from an older snapshot, and then lose any change to the state
  /// that no entry records.
  ///
  /// - Parameters:
  ///   - index: The index of the last entry that the state includes, or 0 for none.
  ///   - capture: Writes the state. It runs on a background thread and may block.
  /// - Throws: `LogError` with `outOfRange` if that entry is not written; `trimmed` if the next
  ///   entry was trimmed; `codec` if `capture` fails; or `diskFull`, `storage` or `corrupt` if the
  ///   file cannot be written and verified.
  public func saveSnapshot(through index: LogIndex, _ capture: @escaping StateCapture)
    async throws(LogError)
  {
    defer { withExtendedLifetime(self) {} }
    try await snapshots.save(through: index, capture)
  }

  /// Loads a state that was saved as JSON. See `SegmentedLog.loadSnapshot(_:)`.
  public func loadSnapshot<State: Codable & Sendable>(as type: State.Type) async throws(LogError)
    -> State?
  {
    try await loadSnapshot(codec: .json(type))
  }

  /// Loads a state with a codec. See `SegmentedLog.loadSnapshot(_:)`.
  public func loadSnapshot<State: Sendable>(codec: LogCodec<State>) async throws(LogError) -> State?
  {
    try await loadSnapshot { state, _ in try codec.decode(state.readAll()) }
  }

  /// Streams a state out of the newest snapshot.
  ///
  /// Replay `entries(from: .afterSnapshot)` afterward. If another task may save a snapshot in
  /// between, replay after the index that `restore` receives instead.
  ///
  /// - Parameter restore: Reads the state, given the index of the last entry that it includes. It
  ///   runs on a background thread and may block.
  /// - Returns: The result of `restore`, or `nil` if there is no snapshot and the log starts at 1.
  /// - Throws: `LogError` with `lost` if the log was trimmed and has no snapshot; `codec` if
  ///   `restore` fails; or `corrupt` or `storage` if the file was damaged after the log was opened.
  public func loadSnapshot<State: Sendable>(
    _ restore: @escaping @Sendable (inout StateReader, LogIndex) throws -> State
  ) async throws(LogError) -> State? {
    defer { withExtendedLifetime(self) {} }
    return try await snapshots.load(restore)
  }
}
