import LogBuffers
package import LogFormat
package import LogStorage
import RaftNode

/// Runs a `StateMachine`.
///
/// A snapshot contains the records of the idempotency table, an empty record and then the state
/// machine's data.
package final class InMemoryReplica<Machine: StateMachine>: ReplicaState, @unchecked Sendable {
  private var machine: Machine
  package let supportedVersion = Machine.supportedVersion
  package var control = ControlState()
  private var keys = IdempotencyTable()
  private let codec: CommandCodec<Machine.Command, Machine.Output>
  private let observer: OutputObserver?
  private let liveData =
    (Machine.self as? any RelocatingStateMachine.Type)?.estimator as? (Machine) -> LiveData

  package init(
    _ machine: sending Machine, codec: CommandCodec<Machine.Command, Machine.Output>,
    observer: OutputObserver? = nil
  ) {
    self.machine = machine
    self.codec = codec
    self.observer = observer
  }

  package var kind: ReplicaKind {
    Machine.self is any ServerStateMachine.Type ? .server : .inMemory
  }
  package var hasInitialState: Bool { !(Machine.self is any InitiallyEmpty.Type) }

  package func apply(_ entry: borrowing Entry, for proposer: AnyProposalWaiter?) throws {
    var context = CommandContext(
      index: entry.index, term: entry.term, time: entry.time, version: control.version)
    if CommandEnvelope.hasMagic(entry.payload) {
      return try apply(CommandEnvelope(decoding: entry.payload), context, for: proposer)
    }
    context.needsOutput = proposer != nil
    let output = try machine.apply(codec.command.decode(entry.payload), context: context)
    observer?(entry.index, output)
    unsafe proposer?.succeed(unchecked: output)
  }

  /// This method is never inlined, so that commands without a key do not pay for its type metadata.
  @inline(never)
  private func apply(
    _ envelope: CommandEnvelope, _ context: CommandContext, for proposer: AnyProposalWaiter?
  ) throws {
    guard !keys.isTooLate(envelope, at: context.index) else {
      return proposer?.fail(.retryTooLate) ?? ()
    }
    let hasKey = !envelope.key.isEmpty
    if hasKey, case (false, let original) = keys.insert(envelope.key, at: context.index) {
      if let proposer { original.reply(to: proposer, codec: codec.output) }
      return
    }
    let output = try machine.apply(codec.command.decode(envelope.command), context: context)
    observer?(context.index, output)
    if hasKey { keys.update(keys.changes(caching: [try? codec.output?.encode(output)])) }
    unsafe proposer?.succeed(unchecked: output)
  }

  package func migrate(after index: LogIndex) throws { try machine.migrate(to: control.version) }

  package func didRecover(nonce: UInt64) {
    guard var observer = machine as? any RecoveryObserver else { return }
    observer.didRecover(nonce: nonce)
    machine = observer as! Machine
  }

  package func complete(_ reader: AnyReadWaiter) { unsafe reader.succeed(unchecked: machine) }

  package func record(of key: Bytes) -> IdempotencyTable.Record? { keys.record(of: key) }

  package func summary(at index: LogIndex) -> AppliedState {
    AppliedState(
      index: index,
      firstRetained: machine.firstRetainedIndex.map { max($0, AppliedState.firstCommandIndex) },
      liveData: liveData?(machine))
  }

  package func capture() throws -> StateCapture {
    let (records, state) = (keys.allRecords, try machine.snapshot())
    return { writer in
      for record in records { try writer.write(record: record.encoded) }
      try writer.write(record: Bytes())
      try state(&writer)
    }
  }

  package func digest() throws -> StateDigest { keys.digest(followedBy: try machine.digest()) }

  package func restore(from reader: StateReader, at index: LogIndex) throws -> LogIndex {
    var reader = reader
    var records: [IdempotencyTable.Record] = []
    while let record = try reader.readRecord(), !record.isEmpty {
      records.append(try IdempotencyTable.Record(decoding: record))
    }
    keys = try IdempotencyTable(records, insertedCount: records.last.map { $0.sequence + 1 } ?? 0)
    try machine.restore(from: &reader)
    return index
  }
}
