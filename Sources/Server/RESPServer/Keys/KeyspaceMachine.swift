// KeyspaceMachine: the state machine behind a server: entries are transactions, and build a keyspace.
//
// What must always hold: whoever waits for entries of a stream is told after the whole transaction that brought
// them, never in the middle of it.

import LogBuffers
package import LogFormat
package import RESPKeyspace
package import RaftLog

package struct KeyspaceMachine: StateMachine {
  /// What became of a transaction.
  package struct Output: Sendable {
    /// Its entry.
    package var index: LogIndex
    /// What there is to say to each of its requests.
    package var replies: [PendingReply]
  }

  package private(set) var keyspace = Keyspace()
  /// Lines that somebody appended are nowhere but in the log.
  package private(set) var allowsAutomaticSnapshots = true
  let followers = BlockedReaders()

  package init() {}

  /// - Throws: `FormatError` for a transaction of a newer program: nobody may guess what that does.
  package mutating func apply(_ entry: CommittedEntry) throws(FormatError) -> Output {
    let payload = entry.payload
    // Lines that somebody appended to the same log change no keys.
    guard let transaction = try CommittedTransaction(decoding: payload.span) else {
      allowsAutomaticSnapshots = false
      return Output(index: entry.index, replies: [])
    }
    let streams = followers.isEmpty ? [] : transaction.appendedStreams
    let replies = keyspace.apply(consume transaction, isAwaited: entry.isAwaited)
    // Now, and not after the next one, which may trim what was added.
    followers.look(at: streams, in: keyspace)
    return Output(index: entry.index, replies: replies)
  }

  package func capture() -> StateCapture {
    let keyspace = keyspace
    return { state in try keyspace.encode { part throws in try state.write(record: part) } }
  }

  package mutating func restore(_ state: inout StateReader) throws {
    var restored = Keyspace()
    while let part = try state.record() { try restored.add(part.span) }
    keyspace = restored
    followers.lookAtAll(in: keyspace)
  }
}
