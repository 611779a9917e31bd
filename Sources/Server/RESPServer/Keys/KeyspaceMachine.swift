import LogBuffers
package import LogFormat
package import RESPKeyspace
package import RaftLog
import Synchronization

/// The server's replicated state machine, which applies transactions to a `Keyspace`.
///
/// Blocked stream readers are woken only between transactions, so they never see a partially
/// applied transaction.
package struct KeyspaceMachine: StateMachine {
  /// The result of applying a transaction.
  package struct Output: Sendable {
    /// The log index of the transaction.
    package var index: LogIndex
    /// One reply per request. Empty if no client on this node waits for the transaction.
    package var replies: [PendingReply]
  }

  package private(set) var keyspace: Keyspace
  let blockedReaders = BlockedReaders()
  let usage: KeyspaceUsage

  package init(replyBytesMax: Int = PendingReply.bytesMax, usage: KeyspaceUsage = KeyspaceUsage()) {
    keyspace = Keyspace(replyBytesMax: replyBytesMax)
    self.usage = usage
  }

  /// Applies the transaction in `payload`.
  ///
  /// - Throws: `FormatError` if the transaction is malformed or needs a newer raftlog version.
  ///   Skipping the entry would make this node diverge from the others.
  package mutating func apply(_ payload: Bytes, context: CommandContext) throws(FormatError)
    -> Output
  {
    // An entry that is not a transaction, such as a line of text, does not affect the keyspace.
    guard let transaction = try CommittedTransaction(decoding: payload.span) else {
      return Output(index: context.index, replies: [])
    }
    let streams = blockedReaders.isEmpty ? [] : transaction.appendedStreams
    let replies = keyspace.apply(consume transaction, isAwaited: context.needsOutput)
    usage.publish(keyspace.usedBytes)
    // Wake readers now, because the next transaction may trim the new entries.
    blockedReaders.retryReads(for: streams, in: keyspace)
    return Output(index: context.index, replies: replies)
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
    keyspace.reset()
    while let record = try state.readRecord() { try keyspace.restoreRecord(record.span) }
    usage.publish(keyspace.usedBytes)
    blockedReaders.retryAllReads(in: keyspace)
  }
}

extension ReplicatedStateMachine<KeyspaceMachine> {
  /// Creates a node with an empty keyspace.
  package convenience init(
    configuration: NodeConfiguration, replyBytesMax: Int = PendingReply.bytesMax,
    usage: KeyspaceUsage = KeyspaceUsage()
  ) {
    // The keyspace copies the bytes that it keeps, and caches replies in its own client sessions.
    let codec = LogCodec<Bytes>(encode: { $0 }, decodeInPlace: { $0 })
    self.init(
      KeyspaceMachine(replyBytesMax: replyBytesMax, usage: usage),
      codec: CommandCodec(command: codec, output: nil), configuration: configuration)
  }
}
