import LogBuffers
package import LogFormat
package import RESPKeyspace
package import RaftLog
import Synchronization

/// The server's replicated state machine, which applies transactions to a `Keyspace`.
///
/// Blocked stream readers are woken only between transactions, so they never see a partially
/// applied transaction.
package struct KeyspaceMachine: StateMachine, RelocatingStateMachine, ServerStateMachine,
  RecoveryObserver
{
  /// The result of applying a transaction.
  package struct Output: Sendable {
    /// The log index of the transaction.
    package var index: LogIndex
    /// One reply per request. Empty if no client on this node waits for the transaction.
    package var replies: [PendingReply]
  }

  /// A release that adds a command or changes the effect of one must raise this version. A new
  /// command states it in `Command.requiredVersion`, and an old one keeps its effect until then.
  package static let supportedVersion = 1

  /// Every current and future type of server entry starts with this prefix, a letter and a colon.
  private static let reservedPrefix = Bytes("\nK")

  package private(set) var keyspace: Keyspace
  /// See `LiveData.addedBytes`.
  private var addedBytes = 0
  /// The last transaction, and the entry by which the cleaner has since moved all records. That round
  /// can include records that were deleted after the cleaner had selected them.
  private var round: (start: LogIndex, end: LogIndex?) = (0, nil)
  let blockedReaders: BlockedReaders
  let usage: KeyspaceUsage

  package init(
    replyBytesMax: Int = PendingReply.bytesMax, usage: KeyspaceUsage = KeyspaceUsage(),
    extentBytes: Int = Keyspace.defaultExtentBytes,
    wakeSliceBytes: Int = BlockedReaders.defaultSliceBytes
  ) {
    blockedReaders = BlockedReaders(sliceBytes: wakeSliceBytes)
    keyspace = Keyspace(replyBytesMax: replyBytesMax, extentBytes: extentBytes)
    self.usage = usage
  }

  package static func requiredVersion(for payload: Bytes) -> Int {
    let commands = (try? CommittedTransaction(decoding: payload.span))?.commands
    return commands?.lazy.map(\.requiredVersion).max() ?? 1
  }

  /// The oldest entry that may hold a live stream record.
  package var firstRetainedIndex: LogIndex? { keyspace.logUsage.firstIndex }
  package var liveData: LiveData {
    LiveData(
      snapshotBytes: keyspace.snapshotBytesEstimate, addedBytes: addedBytes,
      extents: keyspace.logUsage.summary, packedAfter: round.end)
  }

  /// Applies a transaction, a relocation or a session reset. A payload that is not a server entry
  /// has no effect.
  ///
  /// - Throws: `FormatError` if the entry is malformed or needs a newer raftlog version. Skipping
  ///   the entry would make this node diverge from the others.
  package mutating func apply(_ payload: Bytes, context: CommandContext) throws(FormatError)
    -> Output
  {
    var output = Output(index: context.index, replies: [])
    let (estimate, bodyBytes) = (keyspace.snapshotBytesEstimate, keyspace.logUsage.addedBodyBytes)
    let replyBytes = keyspace.addedReplyBytes
    if !blockedReaders.isEmpty { keyspace.changedStreams = StreamChanges() }
    if let transaction = try CommittedTransaction(decoding: payload.span) {
      output.replies = keyspace.apply(
        consume transaction, at: context.index, time: context.time, isAwaited: context.needsOutput)
      round = (context.index, nil)
    } else if let relocation = try CommittedRelocation(decoding: payload.span) {
      keyspace.apply(relocation, at: context.index)
      if round.end == nil, firstRetainedIndex ?? 0 > round.start { round.end = context.index }
    } else if let reset = try SessionReset(decoding: payload) {
      keyspace.apply(reset)
    } else if payload.starts(with: Self.reservedPrefix), payload.count > 3,
      payload[3] == UInt8(ascii: ":")
    {
      throw FormatError(.unsupported, "the type of the entry needs a newer raftlog version")
    }
    // Record bodies stay in the log. An overwrite can make a state of the same size less compressible.
    addedBytes += max(
      payload.count - max(keyspace.logUsage.addedBodyBytes - bodyBytes, 0),
      keyspace.snapshotBytesEstimate - estimate, keyspace.addedReplyBytes - replyBytes)
    usage.publish(keyspace)
    // Wake readers now, because the next transaction may trim the new records.
    if let changes = keyspace.changedStreams.take() {
      blockedReaders.wake(after: changes, in: keyspace)
    }
    return output
  }

  package mutating func didRecover(nonce: UInt64) {
    keyspace.endSessions(nonce: nonce)
    usage.publish(keyspace)
  }

  package func snapshot() -> StateCapture {
    { [keyspace, usage] state in
      usage.isWritingSnapshot.store(true, ordering: .relaxed)
      defer { usage.isWritingSnapshot.store(false, ordering: .relaxed) }
      try keyspace.encode { record throws in try state.write(record: record) }
    }
  }

  package mutating func restore(from state: inout StateReader) throws {
    // Free the old state first, so that the node does not need memory for both. If this method
    // throws, the node discards the state machine.
    blockedReaders.discardFrozenKeyspace()
    keyspace = keyspace.makeEmpty()
    addedBytes = 0
    var decoder = KeyspaceDecoder(into: keyspace)
    while let record = try state.readRecord() { try decoder.add(record.span) }
    keyspace = try decoder.finish()
    round = (keyspace.appliedIndex, nil)
    usage.publish(keyspace)
    var changes = StreamChanges()
    changes.includesAll = true
    blockedReaders.wake(after: changes, in: keyspace)
  }
}

extension ReplicatedStateMachine<KeyspaceMachine> {
  /// Creates a node with an empty keyspace.
  package convenience init(
    configuration: NodeConfiguration, replyBytesMax: Int = PendingReply.bytesMax,
    usage: KeyspaceUsage = KeyspaceUsage(), extentBytes: Int = Keyspace.defaultExtentBytes
  ) {
    // The keyspace copies the bytes that it keeps, and caches replies in its own client sessions.
    let codec = LogCodec<Bytes>(encode: { $0 }, decodeInPlace: { $0 })
    self.init(
      KeyspaceMachine(replyBytesMax: replyBytesMax, usage: usage, extentBytes: extentBytes),
      codec: CommandCodec(command: codec, output: nil), configuration: configuration)
  }

  /// Reads this node's current state, and tries again until the node stops if that fails.
  func readWhenAvailable(_ body: @escaping @Sendable (KeyspaceMachine) -> Void) {
    readImmediately { [self] result in
      if case .success(let machine) = result { return body(machine) }
      runtime.host.execute { [self] in
        if !runtime.isStopped { runtime.retryLater { [self] in readWhenAvailable(body) } }
      }
    }
  }
}
