import LogBuffers
package import LogFormat
package import LogStorage

/// Maintains the `RetentionState` of a plain replicated log, which is all that its snapshots
/// contain. Its proposers and readers receive `Void`.
package final class RetentionReplica: ReplicaState, @unchecked Sendable {
  package var control = ControlState()
  private var state = RetentionState()

  package init() {}

  package var kind: ReplicaKind { .log }
  package var hasInitialState: Bool { false }

  package func apply(_ entry: borrowing Entry, for proposer: AnyProposalWaiter?) {
    state.append(entry.index...entry.index)
    unsafe proposer?.succeed(unchecked: ())
  }

  package func apply(_ command: RetentionCommand, at index: LogIndex) {
    state.apply(command, at: index)
  }

  package func applyWithoutPayloads(_ stored: StoredBatch) throws -> Bool {
    // `allSatisfy` is not specialized here, and would allocate for each row.
    let rows = try stored.batch.rows()
    for i in 0..<rows.endIndex where rows[i].kind != .data { return false }
    state.append(max(stored.indices.lowerBound, state.lastIndex + 1)...stored.indices.upperBound)
    return true
  }

  package func complete(_ reader: AnyReadWaiter) { unsafe reader.succeed(unchecked: ()) }

  package func summary(at index: LogIndex) -> AppliedState {
    AppliedState(index: index, firstRetained: state.startIndex, retention: state)
  }

  package func capture() -> StateCapture {
    { [state] in try $0.write(state.encoded) }
  }

  package func digest() -> StateDigest {
    { [state] in try $0.combine(bytes: state.encoded) }
  }

  package func restore(from reader: StateReader, at index: LogIndex) throws -> LogIndex {
    var reader = reader
    state = try RetentionState(decoding: reader.readAll())
    return index
  }
}
