import LogBuffers
package import LogFormat
package import LogStorage
import RaftNode
import Synchronization

/// Runs a `PersistentStateMachine`.
///
/// A snapshot contains the group ID in the database's checkpoint, and then the database.
///
/// Invariants:
/// - Between batches, `control` and `keys` equal the checkpoint in the database.
/// - A proposer completes only after the transaction that contains its command has committed.
package final class PersistentReplica<Machine: PersistentStateMachine>: ReplicaState,
  @unchecked Sendable
{
  private typealias Batch = CommandBatch<Machine.Command, Machine.Output>

  /// The commands of the current batch.
  private struct Pending {
    var commands: [Batch.Element] = []
    /// The offsets of the commands that have an idempotency key.
    var keyed: [Int] = []
    var proposers: [(waiter: AnyProposalWaiter, offset: Int)] = []
    var duplicates: [(waiter: AnyProposalWaiter, original: IdempotencyTable.Record)] = []
  }

  /// The state that `CommandBatch.checkpoint` accesses, possibly on another thread.
  private struct Transaction {
    let index: LogIndex
    let control: ControlState
    let keys: IdempotencyTable
    var changes: [IdempotencyTable.Record]?
  }

  private let machine: Machine
  private let codec: CommandCodec<Machine.Command, Machine.Output>
  private let executor: BlockingExecutor
  private let observer: OutputObserver?
  /// See `NodeConfiguration.adoptedCluster`.
  private let adoptedCluster: String?
  private var group = UID(high: 0, low: 0)
  package let supportedVersion = Machine.supportedVersion
  package var control = ControlState()
  private var keys = IdempotencyTable()
  private var firstRetained: LogIndex?
  private var pending = Pending()
  private let transaction = Mutex<Transaction?>(nil)
  /// The number of transactions whose checkpoints are still to be read back. Otherwise a state
  /// machine that fails to save them could repeat one batch after each restart.
  private var unverifiedTransactions = 2
  /// Row 0 of the checkpoint that this node last saved or loaded.
  private var header: Bytes?
  /// Whether the database was empty at startup, and this node has not written to it yet.
  private var wasEmpty = false
  /// False while a sole founder adopts the database, which is then the only copy of its data.
  private var hasLog = false

  package init(
    _ machine: Machine, codec: CommandCodec<Machine.Command, Machine.Output>,
    executor: BlockingExecutor, observer: OutputObserver? = nil, adoptedCluster: String? = nil
  ) {
    self.machine = machine
    self.codec = codec
    self.executor = executor
    self.observer = observer
    self.adoptedCluster = adoptedCluster
  }

  package var kind: ReplicaKind { .persistent }

  package var hasInitialState: Bool { true }

  package func requireNoData() throws {
    if let stored = try loadCheckpoint() {
      throw NodeError(
        code: .foreignDatabase,
        message: "the state machine's database belongs to cluster \(stored.group), but the data "
          + "directory is new; a node that joins or has other founders needs an empty database")
    }
    if try hasData() { throw NodeError.dataWithoutCheckpoint }
  }

  package func adopt(into group: UID) throws {
    self.group = group
    let index = NodeOpener.foundingPosition.index
    if let stored = try loadCheckpoint() {
      // An earlier attempt leaves a checkpoint that no command has followed. The version and the
      // idempotency keys carry over, so that no migration or command runs twice.
      guard stored.index == index || stored.group.description == adoptedCluster else {
        throw NodeError(newLogWithDatabaseOf: stored.group)
      }
      if let firstRetained, stored.index != index {
        throw NodeError(
          code: .foreignDatabase,
          message: "the state machine's database retains commands from index \(firstRetained), "
            + "which the new log does not have; remove its references to them, so that "
            + "firstRetainedIndex() returns nil, and start again")
      }
      if stored.group.description == adoptedCluster {
        control.adoptedFingerprint = try fingerprint()
      }
    } else if try hasData() {
      control.adoptedFingerprint = try fingerprint()
    } else if let adoptedCluster {
      throw NodeError(
        code: .foreignDatabase,
        message: "NodeConfiguration.adoptedCluster is \(adoptedCluster), but the state machine's "
          + "database is empty; check its path, or remove the setting")
    }
    try finishBatch(at: index)
  }

  private func hasData() throws -> Bool {
    try executor.run { [machine] in try await machine.hasData() }
  }

  /// Data can be imported while a new node waits to be added.
  private func requireStillEmpty() throws {
    if exchange(&wasEmpty, with: false), try hasData() { throw NodeError.dataWithoutCheckpoint }
  }

  /// Hashes the database in constant memory.
  private func fingerprint() throws -> UInt64 {
    var hasher = StateHasher()
    do {
      try executor.run { [machine] in try await machine.digest() }(&hasher)
    } catch {
      // A digest is optional, and may need a later schema. The bytes of a snapshot can make equal
      // databases look different, which only causes a refusal.
      var writer = StateWriter { try hasher.combine(bytes: $0) }
      try executor.run { [machine] in try await machine.snapshot() }(&writer)
      try writer.flush()
    }
    return hasher.value
  }

  package func open(
    group: UID, incarnation: UID, lastIndex: LogIndex, epochID: (LogIndex) throws -> UInt64?,
    snapshot: () throws -> OpenedSnapshot?
  )
    throws -> LogIndex
  {
    (self.group, hasLog) = (group, true)
    // A power failure can undo every transaction since the adoption. The snapshot descends from that
    // database, so restoring it loses nothing.
    func isAdoptedDatabase() throws -> Bool {
      let adopted = try snapshot()?.control.adoptedFingerprint ?? 0
      return try adopted != 0 && fingerprint() == adopted
    }
    guard let stored = try loadCheckpoint() else {
      wasEmpty = try !hasData()
      guard try wasEmpty || isAdoptedDatabase() else { throw NodeError.dataWithoutCheckpoint }
      return 0
    }
    guard stored.group != group else {
      // An interrupted adoption may have been completed with another database.
      if let adopted = try snapshot()?.control.adoptedFingerprint,
        adopted != control.adoptedFingerprint, stored.index > 0
      {
        throw NodeError(
          code: .foreignDatabase,
          message: "the cluster was founded on another database than this one, which was not "
            + "modified. To replicate this one, \(NodeError.adoptionProcedure)")
      }
      return stored.index
    }
    if stored.group.description == adoptedCluster, try isAdoptedDatabase() { return 0 }
    if let last = group.lastIndex(inheritedFrom: stored.group, by: incarnation) {
      guard stored.index <= last else {
        throw NodeError(
          foreignDatabase:
            "contains entries through \(stored.index), but the recovered cluster has "
            + "only those through \(last)")
      }
      if control.isMigrating {
        throw NodeError(
          foreignDatabase: "has an unfinished upgrade from before the recovery", isOwn: true)
      }
      // The recovered log may end with entries that other members have replaced.
      let epoch = try epochID(stored.index) ?? snapshot()?.control.epochs.epochs.last?.id
      guard
        try stored.index < max(snapshot()?.index ?? 0, 1) || epoch == control.epochs.epochs.last?.id
      else {
        throw NodeError(foreignDatabase: "has another entry \(stored.index) than the recovered log")
      }
    } else if try stored.index > 0 || hasData() {
      // The node may have crashed between installing a snapshot and rebinding the database. It then
      // has no later entries. Otherwise this may be a replica that differed from the snapshot.
      guard case (stored.index, _, var reader)? = try snapshot(), lastIndex <= stored.index,
        try reader.readGroup() == stored.group
      else {
        throw NodeError(
          foreignDatabase:
            "belongs to cluster \(stored.group), but the log belongs to cluster \(group)")
      }
    }
    // An empty batch rebinds the database to this cluster.
    try finishBatch(at: stored.index)
    return stored.index
  }

  private func loadCheckpoint() throws -> (group: UID, index: LogIndex)? {
    let (checkpoint, firstRetained) = try executor.run { [machine] in
      (try await machine.lastCheckpoint(), try await machine.firstRetainedIndex())
    }
    guard let stored = try checkpoint?.decode() else { return nil }
    try requireSupport(for: stored.control.version, of: "database")
    (control, keys, self.firstRetained) = (stored.control, stored.keys, firstRetained)
    header = checkpoint?.header
    return (stored.group, stored.index)
  }

  package func apply(_ entry: borrowing Entry, for proposer: AnyProposalWaiter?) throws {
    let envelope = CommandEnvelope(decoding: entry.payload)
    guard !keys.isTooLate(envelope, at: entry.index) else {
      return proposer?.fail(.retryTooLate) ?? ()
    }
    let offset = pending.commands.count
    if !envelope.key.isEmpty {
      if case (false, let original) = keys.insert(envelope.key, at: entry.index) {
        if let proposer { pending.duplicates.append((proposer, original)) }
        return
      }
      pending.keyed.append(offset)
    }
    let command = try codec.command.decode(envelope.command)
    pending.commands.append(
      Batch.Element(command: command, index: entry.index, term: entry.term, time: entry.time))
    if let proposer { pending.proposers.append((proposer, offset)) }
  }

  package func finishBatch(at index: LogIndex) throws {
    try requireStillEmpty()
    let previous = header
    let outputs = try commit(through: index)
    if unverifiedTransactions > 0 {
      unverifiedTransactions -= 1
      if header != previous, try storedHeader() == previous { throw checkpointNotSaved }
    }
    let finished = exchange(&pending, with: Pending())
    if let observer {
      for (command, output) in zip(finished.commands, outputs) { observer(command.index, output) }
    }
    for (waiter, offset) in finished.proposers { unsafe waiter.succeed(unchecked: outputs[offset]) }
    for (waiter, original) in finished.duplicates {
      // If the original command is in this batch, its output was not known until now.
      let record = original.output == nil ? keys[original.sequence] ?? original : original
      record.reply(to: waiter, codec: codec.output)
    }
  }

  private func storedHeader() throws -> Bytes? {
    try executor.run { [machine] in try await machine.lastCheckpoint() }?.header
  }

  package func migrate(after index: LogIndex) throws {
    let version = control.version
    let checkpoint = Checkpoint(
      group: group, index: index, control: control, keyCount: keys.insertedCount, records: [],
      replacing: header)
    try executor.run { [machine] in try await machine.migrate(to: version, checkpoint: checkpoint) }
    // Without its checkpoint, the migration would run again after a restart.
    let stored = try storedHeader()
    guard stored == checkpoint.header else {
      if stored != header { throw Checkpoint.mismatch }
      throw StateError(
        description: "migrate(to:checkpoint:) did not save its checkpoint; \(rebuildRemedy)")
    }
    header = stored
    firstRetained = try executor.run { [machine] in try await machine.firstRetainedIndex() }
  }

  package func abandonBatch(after error: any Error) {
    let abandoned = exchange(&pending, with: Pending())
    for waiter in abandoned.proposers.map(\.waiter) + abandoned.duplicates.map(\.waiter) {
      waiter.fail(.outputUnknown(at: waiter.index).adding(error))
    }
  }

  private func commit(through index: LogIndex) throws -> [Machine.Output] {
    transaction.withLock { $0 = Transaction(index: index, control: control, keys: keys) }
    let batch = Batch(version: control.version, elements: pending.commands) {
      [self, keyed = pending.keyed, header] outputs in
      try checkpoint(
        at: index, replacing: header, caching: keyed.map { try? codec.output?.encode(outputs[$0]) })
    }
    let outputs: [Machine.Output]
    (outputs, firstRetained) = try executor.run { [machine] in
      (try await machine.apply(batch), try await machine.firstRetainedIndex())
    }
    try batch.validate(outputs)
    guard let changes = transaction.withLock({ $0.take()?.changes }) else {
      throw checkpointNotSaved
    }
    keys.update(changes)
    header =
      Checkpoint(
        group: group, index: index, control: control, keyCount: keys.insertedCount, records: [],
        replacing: nil
      ).header
    return outputs
  }

  private func checkpoint(at index: LogIndex, replacing header: Bytes?, caching outputs: [Bytes?])
    throws -> Checkpoint
  {
    try transaction.withLock { transaction in
      guard transaction?.index == index, let keys = transaction?.keys,
        let control = transaction?.control
      else {
        throw StateError(description: "a checkpoint can be created only while its batch is applied")
      }
      let changes = keys.changes(caching: outputs)
      transaction?.changes = changes
      return Checkpoint(
        group: group, index: index, control: control, keyCount: keys.insertedCount,
        records: changes, replacing: header
      )
    }
  }

  private var checkpointNotSaved: StateError {
    StateError(
      description: "apply did not save its checkpoint; insert or replace the rows of "
        + "the batch's checkpoint in every transaction, even if the batch is empty; "
        + rebuildRemedy)
  }

  private var rebuildRemedy: String {
    guard hasLog else {
      return
        "correct the program, and start it on the same database, whose data exists nowhere else"
    }
    return "the database has changes that its checkpoint does not cover, so correct the program, "
      + "move the database aside, and start this node with an empty one, which it fills from its "
      + "snapshot and log"
  }

  package func complete(_ reader: AnyReadWaiter) { unsafe reader.succeed(unchecked: machine) }

  package func record(of key: Bytes) -> IdempotencyTable.Record? { keys.record(of: key) }

  package func summary(at index: LogIndex) -> AppliedState {
    AppliedState(
      index: index, firstRetained: firstRetained.map { max($0, AppliedState.firstCommandIndex) })
  }

  package func capture() throws -> StateCapture {
    // A snapshot of the wrong state would replace the entries that can rebuild the right one.
    guard try storedHeader() == header else { throw Checkpoint.mismatch }
    let database = try executor.run { [machine] in try await machine.snapshot() }
    return { [group] writer in
      var prefix = ByteWriter(capacity: 16)
      prefix.uid(group)
      try writer.write(prefix.finish())
      try database(&writer)
    }
  }

  package func digest() throws -> StateDigest {
    keys.digest(followedBy: try executor.run { [machine] in try await machine.digest() })
  }

  package func restore(from reader: StateReader, at index: LogIndex) throws -> LogIndex {
    try requireStillEmpty()
    // This thread does not access the reader while the task does.
    nonisolated(unsafe) var reader = reader
    let origin = try unsafe reader.readGroup()
    try executor.run { [machine] in try await unsafe machine.restore(from: &reader) }
    guard let stored = try loadCheckpoint(), stored.group == origin, stored.index >= index else {
      throw StateError(
        description: "the restored database does not have the checkpoint of entry \(index); "
          + "snapshot() and restore(from:) must include the checkpoint rows")
    }
    if origin != group { try finishBatch(at: stored.index) }
    return stored.index
  }
}

extension StateReader {
  fileprivate mutating func readGroup() throws -> UID {
    let bytes = try read(16)
    var reader = ByteReader(bytes.span)
    return try reader.uid()
  }
}

extension NodeError {
  fileprivate static let adoptionProcedure =
    "start one node on it with an empty data directory, without `join` and without other "
    + "`members`, and then add nodes with empty databases"

  fileprivate static let dataWithoutCheckpoint = NodeError(
    code: .foreignDatabase,
    message: "the state machine's database has data but no checkpoint, and was not modified. To "
      + "replicate that data, \(adoptionProcedure). To run this node with its cluster's data "
      + "instead, give it an empty database")

  fileprivate init(newLogWithDatabaseOf group: UID) {
    self.init(
      code: .foreignDatabase,
      message:
        "the state machine's database belongs to cluster \(group), but the data directory is "
        + "new. Use the directory that belongs to the database, or an empty database. If that "
        + "cluster is gone, keep the checkpoint rows, set NodeConfiguration.adoptedCluster to "
        + "\"\(group)\", \(Self.adoptionProcedure)")
  }

  fileprivate init(foreignDatabase problem: String, isOwn: Bool = false) {
    self.init(
      code: .foreignDatabase,
      message: "the state machine's database \(problem); use "
        + (isOwn ? "" : "this node's own database, or ")
        + "an empty one, which the node fills from its snapshot and log")
  }
}
