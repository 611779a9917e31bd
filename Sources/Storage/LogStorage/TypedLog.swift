import LogBuffers
public import LogFormat

/// A view of a `SegmentedLog` whose entries are values of one type.
///
/// Get one from `SegmentedLog.withLog(at:codec:options:_:)`, or wrap an open log. The methods
/// behave like those of `SegmentedLog`, and also throw `LogError` with `codec` if the codec fails.
public struct TypedLog<Value: Sendable>: Sendable {
  /// The underlying log, for operations such as syncing, truncating and closing.
  public let base: SegmentedLog
  private let codec: LogCodec<Value>

  /// Creates a view of an open log. The caller remains responsible for closing that log.
  public init(_ base: SegmentedLog, codec: LogCodec<Value>) {
    self.base = base
    self.codec = codec
  }

  /// The indices of the entries that can be read.
  public var bounds: LogBounds { base.bounds }

  /// Appends a value, and returns its index once it is as durable as the sync mode requires.
  @discardableResult
  public func append(_ value: Value) async throws(LogError) -> LogIndex {
    try await base.append(encode(value))
  }

  /// Appends one or more values and returns their indices. Nothing is appended unless all values
  /// can be encoded, but a crash or a full disk can leave only a prefix of them in the log.
  @discardableResult
  public func append(
    contentsOf values: some Sequence<Value>
  ) async throws(LogError) -> ClosedRange<LogIndex> {
    let payloads: [Bytes] = try values.map(encode)
    return try await base.append(contentsOf: payloads)
  }

  private func encode(_ value: Value) throws(LogError) -> Bytes {
    do {
      return try codec.encodeEntry(value)
    } catch {
      throw LogError(
        codec: error, "nothing was appended because a value cannot be encoded and decoded again")
    }
  }

  /// Reads one entry. It never suspends, but may block on disk I/O. See `SegmentedLog.read(_:)`.
  public func read(_ index: LogIndex) throws(LogError) -> LogEntry<Value> {
    try LogEntry(base.read(index...index, bytesMax: .max)[0], codec: codec)
  }

  /// Returns the entries that exist when the iteration begins.
  public func entries(from position: ReadPosition = .earliest) -> LogEntries<Value> {
    LogEntries(log: base, codec: codec, start: position, follows: false)
  }

  /// Returns the existing entries and then waits for new ones. See `SegmentedLog.follow(from:)`.
  public func follow(from position: ReadPosition = .earliest) -> LogEntries<Value> {
    LogEntries(log: base, codec: codec, start: position, follows: true)
  }

  /// Deletes all entries before an index. See `SegmentedLog.trim(before:)`.
  public func trim(before index: LogIndex) async throws(LogError) {
    try await base.trim(before: index)
  }

  // MARK: Snapshots

  /// The index of the last entry that the newest snapshot includes, or `nil` if there is none.
  public var snapshotIndex: LogIndex? { base.snapshotIndex }

  /// Saves a state as JSON. See `SegmentedLog.saveSnapshot(through:_:)`.
  public func saveSnapshot<State: Codable & Sendable>(_ state: State, through index: LogIndex)
    async throws(LogError)
  {
    try await base.saveSnapshot(state, through: index)
  }

  /// Saves a state with a codec. See `SegmentedLog.saveSnapshot(through:_:)`.
  public func saveSnapshot<State: Sendable>(
    _ state: State, codec: LogCodec<State>, through index: LogIndex
  ) async throws(LogError) {
    try await base.saveSnapshot(state, codec: codec, through: index)
  }

  /// Streams a state into a snapshot. See `SegmentedLog.saveSnapshot(through:_:)`.
  public func saveSnapshot(through index: LogIndex, _ capture: @escaping StateCapture)
    async throws(LogError)
  {
    try await base.saveSnapshot(through: index, capture)
  }

  /// Loads a state that was saved as JSON. See `SegmentedLog.loadSnapshot(_:)`.
  public func loadSnapshot<State: Codable & Sendable>(as type: State.Type) async throws(LogError)
    -> State?
  {
    try await base.loadSnapshot(as: type)
  }

  /// Loads a state with a codec. See `SegmentedLog.loadSnapshot(_:)`.
  public func loadSnapshot<State: Sendable>(codec: LogCodec<State>) async throws(LogError) -> State?
  {
    try await base.loadSnapshot(codec: codec)
  }

  /// Streams a state out of the snapshot. See `SegmentedLog.loadSnapshot(_:)`.
  public func loadSnapshot<State: Sendable>(
    _ restore: @escaping @Sendable (inout StateReader, LogIndex) throws -> State
  ) async throws(LogError) -> State? {
    try await base.loadSnapshot(restore)
  }
}
