import ServiceLifecycle

/// The position of a finite or following read in a replicated log.
struct LogCursor: Sendable {
  private let node: ClusterNode
  private let start: ReadPosition
  private let consistency: ReadConsistency
  private let isFollowing: Bool
  /// The first index of the next page, or `nil` until `start` has been resolved.
  private var nextIndex: LogIndex?
  /// The index at which a finite read ends, or `nil` until `start` has been resolved.
  private var lastIndex: LogIndex?
  private var page: ArraySlice<Entry> = []
  private var hasDelivered = false
  /// The highest index that a finite read returns. Set it before the first call of `next`.
  var endIndex = LogIndex.max

  init(
    _ node: ClusterNode, from start: ReadPosition, consistency: ReadConsistency, isFollowing: Bool
  ) {
    self.node = node
    self.start = start == .afterSnapshot ? .earliest : start
    self.consistency = consistency
    self.isFollowing = isFollowing
  }

  mutating func next() async throws(ReplicatedLogError) -> Entry? {
    while true {
      if isFollowing, Task.isShuttingDownGracefully { return nil }
      if Task.isCancelled { throw .cancelledBeforeStart }
      if let entry = page.popFirst() {
        if !hasDelivered, let time = start.startTime, entry.time < time { continue }
        hasDelivered = true
        return entry
      }
      if let nextIndex, let lastIndex, nextIndex > lastIndex { return nil }
      page = []
      if !isFollowing {
        try await advance()
      } else if try await !advanceUnlessShuttingDown() {
        return nil
      }
    }
  }

  /// Returns `false` if the node or the calling service shuts down gracefully.
  private mutating func advanceUnlessShuttingDown() async throws(ReplicatedLogError) -> Bool {
    do {
      self = try await cancelWhenGracefulShutdown { [self] in
        var cursor = self
        try await cursor.advance()
        return cursor
      }
    } catch {
      if Task.isShuttingDownGracefully { return false }
      let error = error as? ReplicatedLogError ?? .cancelledBeforeStart
      if error.code == .stopped, node.hasShutDown { return false }
      // A following read has no timeout, but a removed node receives no more entries.
      guard error.code == .notLeader, !error.isFromRemovedNode else { throw error }
      try? await node.preparedRuntime.waitForRetry()
    }
    return true
  }

  /// Resolves the starting position, or reads the next page.
  private mutating func advance() async throws(ReplicatedLogError) {
    guard let index = nextIndex else { return try await resolveStart() }
    do {
      let read = try await node.request(nil) { [lastIndex] (runtime) throws(ReplicatedLogError) in
        try await runtime.committedPage(from: index, through: lastIndex)
      }
      (page, nextIndex) = (read.entries[...], read.next)
    } catch {
      guard let firstOnDisk = error.firstIndex else { throw error }
      let state = try await node.retentionState(nil, .local)
      let first = max(firstOnDisk, state.startIndex)
      if index > state.lastTrimmedIndex, first == state.startIndex {
        // Only internal entries were deleted.
        nextIndex = first
        return
      }
      guard start == .earliest || start.startTime != nil, !hasDelivered else {
        throw .trimmed(index, firstIndex: first)
      }
      try await resolveStart()
      nextIndex = max(first, nextIndex ?? 0)
    }
  }

  private mutating func resolveStart() async throws(ReplicatedLogError) {
    let position: LogIndex = if case .index(let index) = start { index } else { 1 }
    let state = try await node.retentionState(
      isFollowing ? "follow" : "read", consistency, through: max(position, 1) - 1)
    let index =
      switch start {
      case .earliest, .afterSnapshot: state.startIndex
      case .latest: state.lastIndex + 1
      case .time(let time):
        max(state.startIndex, min(try await startIndex(for: time), state.lastIndex + 1))
      case .index(let index): max(index, 1)
      }
    guard index > state.lastTrimmedIndex else {
      throw .trimmed(index, firstIndex: state.startIndex)
    }
    nextIndex = max(index, state.startIndex)
    if !isFollowing { lastIndex = min(state.lastIndex, endIndex) }
  }

  private func startIndex(for time: LogTime) async throws(ReplicatedLogError) -> LogIndex {
    try await node.request(nil) { (runtime) throws(ReplicatedLogError) in
      try await runtime.startIndex(for: time)
    }
  }
}

extension ClusterNode {
  /// Reads the state of a node that is a `ReplicatedLog`, which must include the entry at `index`.
  ///
  /// If the local state does not, this node may only be behind, so the read becomes linearizable.
  func retentionState(_ span: String?, _ consistency: ReadConsistency, through index: LogIndex = 0)
    async throws(ReplicatedLogError) -> RetentionState
  {
    try await request(span) { (runtime) throws(ReplicatedLogError) in
      var state = try await runtime.appliedState(consistency)
      if state.index < index, consistency != .linearizable {
        state = try await runtime.appliedState(.linearizable)
      }
      guard state.index >= index else {
        throw ReplicatedLogError(
          .outOfRange,
          "entry \(index) does not exist: the cluster's log ends at \(state.index); if you stored "
            + "this index, it belongs to another log, or this log was restored to an earlier "
            + "point; rebuild the reader's state")
      }
      return state.retention!
    }
  }
}
