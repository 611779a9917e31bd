import Synchronization

/// One replica of a durable log that a Raft cluster keeps in the same order on every node.
///
///     let log = ReplicatedLog(configuration: NodeConfiguration(directory: "data"))
///     try await log.withRunning {
///       try await log.append("hello".utf8)
///       for try await entry in log.entries() { print(entry.index, entry.payload.text) }
///     }
///
/// The log keeps every entry until `trim(before:)` or a retention policy removes it. Every replica
/// holds all retained entries, including a node that joins later.
///
/// Indices increase, but have gaps where Raft has stored internal entries. See `ClusterNode` for
/// the lifecycle, membership changes and the errors that all requests share.
public final class ReplicatedLog<Value: Sendable>: ClusterNode, @unchecked Sendable {
  private let codec: LogCodec<Value>
  /// A start of the retained range and the first application entry at or after it.
  private let knownStart = Mutex<ClosedRange<LogIndex>>(0...0)
  /// The last call of `setRetention`, the number of changes, and whether the last has succeeded.
  private let lastPolicy = Mutex((command: RetentionCommand?.none, changes: 0, isSet: false))

  /// Creates a log of values that `codec` serializes. It has no effect until it is run.
  public init(codec: LogCodec<Value>, configuration: NodeConfiguration) {
    self.codec = codec
    var configuration = configuration
    if configuration.options.snapshots == nil {
      // Snapshots of a plain log are tiny, so trimmed entries are of no use to lagging followers.
      configuration.options.snapshots = SnapshotPolicy()
      configuration.options.snapshots?.entriesKept = 0
    }
    super.init(configuration, state: RetentionReplica())
  }

  // MARK: Appending

  /// Appends an entry and waits until it is committed, and therefore durable on a majority of the
  /// voters.
  ///
  /// Concurrent appends share one write and one sync.
  ///
  /// - Parameters:
  ///   - value: The value to append. Its encoding is limited to `EngineOptions.entryBytesMax`.
  ///   - lastIndex: If set, the leader rejects the append unless its last entry has this index.
  ///     Uncommitted and trimmed entries count, and internal entries do not. Pass 0 for a new log.
  ///   - fence: If set, the append is rejected unless this is the current term.
  /// - Returns: The index of the entry.
  /// - Throws: `unknownOutcome` if the node cannot determine whether the entry was committed.
  ///   `notLeader`, `overloaded`, `unexpectedIndex`, `fenced`, `tooLarge`, `codec` or `storage` if
  ///   it was rejected.
  @discardableResult @_specialize(where Value == Bytes)
  public func append(
    _ value: Value, ifLastIndexIs lastIndex: LogIndex? = nil, fence: Term? = nil
  ) async throws(ReplicatedLogError) -> LogIndex {
    try await append(
      payloads: [codec.payload(for: value)],
      options: ProposalOptions(fence: fence, expectedLastIndex: lastIndex))
  }

  /// Appends entries atomically, with consecutive indices, and waits until they are committed.
  ///
  /// Several entries are limited to 1.5% of the disk or quota in total: at least 1 MiB, and at most
  /// 64 MiB. See `append(_:ifLastIndexIs:fence:)` for the conditions.
  ///
  /// - Returns: The indices of the entries.
  /// - Throws: The errors of `append`, or `invalidRequest` if `values` is empty.
  @discardableResult
  public func append(
    contentsOf values: some Sequence<Value>, ifLastIndexIs lastIndex: LogIndex? = nil,
    fence: Term? = nil
  ) async throws(ReplicatedLogError) -> ClosedRange<LogIndex> {
    let payloads = try values.map(codec.payload)
    let last = try await append(
      payloads: payloads, options: ProposalOptions(fence: fence, expectedLastIndex: lastIndex))
    return last + 1 - LogIndex(payloads.count)...last
  }

  /// Queues entries to be appended atomically, without waiting for them to be committed.
  ///
  /// Appends from one task reach the log in the order of the calls. However, if one append fails,
  /// later appends may still be committed. To prevent this when the failure is caused by a change
  /// of leader, pass the term of this node's `leadership` as the `fence` of each append.
  ///
  /// - Returns: A handle whose `committed()` method reports the outcome, including a rejection.
  public func enqueue(_ values: some Sequence<Value>, fence: Term? = nil)
    async throws(ReplicatedLogError) -> PendingAppend
  {
    let payloads = try values.map(codec.payload)
    let promise = try await request("enqueue") {
      $0.enqueue(payloads, options: ProposalOptions(fence: fence))
    }
    return PendingAppend(node: self, promise: promise)
  }

  // MARK: Reading

  /// Reads one entry.
  ///
  /// The read needs a leader only if this node has not applied the entry yet.
  ///
  /// - Parameter index: An index that an append or a read returned, on any node.
  /// - Throws: `trimmed` if the entry is no longer retained, `outOfRange` if it is not committed,
  ///   `invalidRequest` if it is one of Raft's internal entries, or the errors of
  ///   `CommittedEntries`.
  public func read(_ index: LogIndex) async throws(ReplicatedLogError) -> LogEntry<Value> {
    _ = try await retentionState(nil, .local, through: index)
    var cursor = LogCursor(self, from: .index(index), consistency: .local, isFollowing: false)
    cursor.endIndex = index
    guard let entry = try await cursor.next(), entry.index == index else {
      throw ReplicatedLogError(.invalidRequest, "entry \(index) is not an application's entry")
    }
    return try codec.entry(entry)
  }

  /// Returns the entries from a position through the end of the log at the start of the iteration.
  public func entries(
    from start: ReadPosition = .earliest, consistency: ReadConsistency = .linearizable
  ) -> CommittedEntries<Value> {
    CommittedEntries(
      cursor: LogCursor(self, from: start, consistency: consistency, isFollowing: false),
      codec: codec)
  }

  /// Returns the entries from a position onward, and waits for more at the end of the log.
  ///
  ///     for try await entry in log.follow(from: .after(lastProcessed)) { process(entry) }
  ///
  /// The sequence waits through elections, partitions and disk stalls, which `readiness()` reports.
  /// It ends when you stop the node or the task's service shuts down gracefully, and throws if the
  /// node fails or the task is cancelled. On a node that was removed from the cluster, it throws
  /// `notLeader` after the node's last committed entry.
  public func follow(from start: ReadPosition = .earliest) -> CommittedEntries<Value> {
    let consistency: ReadConsistency = start == .latest ? .linearizable : .local
    return CommittedEntries(
      cursor: LogCursor(self, from: start, consistency: consistency, isFollowing: true),
      codec: codec)
  }

  /// The indices of the first and last retained entries. This is a linearizable read.
  public var bounds: LogBounds {
    get async throws(ReplicatedLogError) {
      while true {
        let state = try await retentionState("bounds", .linearizable)
        if let first = try await firstEntryIndex(in: state) {
          return LogBounds(firstIndex: first, lastIndex: state.lastIndex)
        }
      }
    }
  }

  /// Skips the internal entries at the start of the range, and any entries that `recover-quorum`
  /// had to give up. Returns `nil` after a concurrent trim.
  private func firstEntryIndex(in state: RetentionState) async throws(ReplicatedLogError)
    -> LogIndex?
  {
    let start = state.startIndex
    if state.isEmpty { return state.lastIndex + 1 }
    if case let known = knownStart.withLock({ $0 }), known.contains(start) {
      return known.upperBound
    }
    var cursor = LogCursor(self, from: .earliest, consistency: .local, isFollowing: false)
    let first = try await cursor.next()?.index
    guard try await retentionState(nil, .local).startIndex == start else { return nil }
    if let first { knownStart.withLock { $0 = start...first } }
    return min(first ?? .max, state.lastIndex + 1)
  }

  // MARK: Retention

  /// Removes the entries before an index from every replica.
  ///
  /// Each node then frees the disk space in the background, one segment at a time.
  ///
  /// - Parameters:
  ///   - index: The first index to keep. An index that is already trimmed has no effect.
  ///   - fence: If set, the trim is rejected unless this is the current term.
  /// - Throws: The errors of `append`, and `outOfRange` if entry `index - 1` does not exist yet.
  public func trim(before index: LogIndex, fence: Term? = nil) async throws(ReplicatedLogError) {
    // An index that was stored before a restore must not remove entries that nobody has read.
    _ = try await retentionState(nil, .local, through: max(index, 1) - 1)
    try await perform("trim", .trim(before: index, policyIndex: 0), fence: fence, maySkip: true)
  }

  /// Replaces the cluster's retention policy. By default, the log keeps every entry.
  ///
  /// The policy is replicated and survives restarts. The leader trims the entries that exceed
  /// either limit, whether or not they have been read.
  ///
  /// - Parameters:
  ///   - bytes: The amount of log to keep, as payloads plus 24 bytes each, or `nil` for no limit.
  ///     The leader trims whole segments, so it keeps up to two segments more; see
  ///     `EngineOptions.segmentBytes`.
  ///   - age: How long to keep an entry after its `LogEntry.time`, or `nil` for no limit. An entry
  ///     may be kept about 2% longer. One whose time is in the future is kept, with those after it,
  ///     until the cluster has run for one to two times `age`.
  /// - Throws: The errors of `append`, or `invalidRequest` if a limit is not positive.
  public func setRetention(bytes: Int? = nil, age: Duration? = nil) async throws(ReplicatedLogError)
  {
    guard bytes ?? 1 > 0, age.map({ $0 > .zero }) ?? true else {
      throw ReplicatedLogError(
        .invalidRequest,
        "retention limits must be positive (bytes: \(bytes, default: "nil"), age: "
          + "\(age, default: "nil")); pass nil for no limit")
    }
    let milliseconds = age.map { max(1, UInt64(clamping: $0.attoseconds / 1_000_000_000_000_000)) }
    let command = RetentionCommand.policy(bytes: UInt64(bytes ?? 0), age: milliseconds ?? 0)
    // Only an entry can override a policy whose outcome is unknown.
    let (_, changes, isRepeated) = lastPolicy.withLock {
      if $0.command != command { $0 = (command, $0.changes + 1, false) }
      return $0
    }
    try await perform("setRetention", command, fence: nil, maySkip: isRepeated)
    lastPolicy.withLock { if $0.changes == changes { $0.isSet = true } }
  }

  /// The cluster's retention policy. This is a linearizable read.
  public var retention: RetentionPolicy {
    get async throws(ReplicatedLogError) {
      try await retentionState("retention", .linearizable).policy
    }
  }

  /// Appends a command and waits until this node has applied it.
  private func perform(_ name: String, _ command: RetentionCommand, fence: Term?, maySkip: Bool)
    async throws(ReplicatedLogError)
  {
    try await request(name) { (runtime) throws(ReplicatedLogError) in
      // A command that changes nothing would only use up the space for those that do.
      if maySkip,
        try await runtime.appliedState(.local).retention?.isUnchanged(by: command) == true,
        try await runtime.appliedState(.linearizable).retention?.isUnchanged(by: command) == true,
        fence == nil || fence == leadershipPublisher.current.term
      {
        return
      }
      do throws(ReplicatedLogError) {
        _ = try await runtime.perform(.retention(command), fence: fence)
      } catch {
        // The command has no output, so it is sufficient that it is committed.
        guard error.code == .unknownOutput else { throw error }
      }
    }
  }

  /// Returns a service that runs `body` whenever this node is the leader.
  ///
  /// - Parameter body: Receives the term. Pass it as the `fence` of appends, so that they are
  ///   rejected once this node has been deposed.
  public func leaderService(_ body: @escaping @Sendable (Term) async throws -> Void)
    -> LeaderService
  {
    LeaderService(node: self, body: body)
  }
}

extension ReplicatedLog<Bytes> {
  /// Creates a log of raw payloads. It has no effect until it is run.
  public convenience init(configuration: NodeConfiguration) {
    self.init(codec: .bytes, configuration: configuration)
  }

  /// Appends any sequence of bytes, such as `Data`, in the same way as a `Bytes` value.
  @discardableResult @_disfavoredOverload
  public func append(
    _ payload: some Sequence<UInt8>, ifLastIndexIs lastIndex: LogIndex? = nil, fence: Term? = nil
  ) async throws(ReplicatedLogError) -> LogIndex {
    try await append(Bytes(payload), ifLastIndexIs: lastIndex, fence: fence)
  }

  /// Appends sequences of bytes, such as an array of `Data`, in the same way as `Bytes` values.
  @discardableResult @_disfavoredOverload
  public func append(
    contentsOf payloads: some Sequence<some Sequence<UInt8>>,
    ifLastIndexIs lastIndex: LogIndex? = nil, fence: Term? = nil
  ) async throws(ReplicatedLogError) -> ClosedRange<LogIndex> {
    try await append(contentsOf: payloads.map { Bytes($0) }, ifLastIndexIs: lastIndex, fence: fence)
  }
}
