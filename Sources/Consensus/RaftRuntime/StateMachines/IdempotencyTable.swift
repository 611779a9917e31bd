import DequeModule
package import LogBuffers
package import LogFormat
package import LogStorage

/// Remembers the most recent idempotency keys and caches the outputs of their commands.
///
/// Invariants:
/// - The contents depend only on the sequence of commands and outputs, and not on how that sequence
///   is divided into batches. The limits are constants, because all replicas must agree on them.
/// - A key is forgotten only after `keysMax` later keys. Evicting an output keeps its key.
package struct IdempotencyTable: Sendable {
  package static let keysMax = 100_000
  /// The total size of the cached outputs, beyond which the oldest are evicted.
  package static let cachedBytesMax = 16 << 20
  /// Larger outputs are not cached.
  package static let outputBytesMax = 1 << 20

  /// A key and its outcome. It is encoded as `sequence` (u64), `index` (u64), the size of the key
  /// (u8), the key, whether there is an output (u8) and the output.
  package struct Record: Hashable, Sendable {
    /// The number of keys that were inserted before this one.
    package let sequence: Int
    /// The index of the entry that was applied.
    package let index: LogIndex
    let key: Bytes
    package var output: Bytes?
  }

  private var records = Deque<Record>()
  private var sequences: [Bytes: Int] = [:]
  private var cachedBytes = 0
  /// No record before this sequence number has an output.
  private var firstCached = 0

  package init() {}

  /// Rebuilds a table into which `count` keys were inserted from its records, in any order.
  package init(_ stored: [Record], insertedCount count: Int) throws(StateError) {
    records = Deque(stored.sorted { $0.sequence < $1.sequence })
    for record in records {
      sequences[record.key] = record.sequence
      cachedBytes += record.output?.count ?? 0
    }
    let expected = max(0, count - Self.keysMax)..<count
    guard records.lazy.map(\.sequence).elementsEqual(expected), sequences.count == records.count
    else {
      throw StateError(
        description: "the \(records.count) stored idempotency keys are not the \(expected.count) "
          + "most recent ones; save every checkpoint row under its ID, and load all of them")
    }
  }

  /// The number of keys that were ever inserted.
  package var insertedCount: Int { records.last.map { $0.sequence + 1 } ?? 0 }
  private var firstSequence: Int { records.first?.sequence ?? 0 }
  package var allRecords: [Record] { Array(records) }

  func record(of key: Bytes) -> Record? { sequences[key].flatMap { self[$0] } }

  package subscript(sequence: Int) -> Record? {
    sequence >= firstSequence ? records[sequence - firstSequence] : nil
  }

  /// Returns the record of a key, after adding one without an output if the key is new.
  package mutating func insert(_ key: Bytes, at index: LogIndex) -> (isNew: Bool, record: Record) {
    if let sequence = sequences[key] { return (false, records[sequence - firstSequence]) }
    let record = Record(sequence: insertedCount, index: index, key: key.detached)
    records.append(record)
    sequences[record.key] = record.sequence
    if records.count > Self.keysMax {
      let oldest = records.removeFirst()
      sequences[oldest.key] = nil
      cachedBytes -= oldest.output?.count ?? 0
    }
    return (true, record)
  }

  /// Returns whether a command is a retry that must be skipped, because the table may have forgotten
  /// an earlier attempt.
  package func isTooLate(_ envelope: CommandEnvelope, at index: LogIndex) -> Bool {
    guard let start = envelope.retriesAfter, let oldest = records.first else { return false }
    // A key that was adopted with a database can have any index.
    return oldest.sequence > 0 && start < oldest.index && oldest.index < index
      && sequences[envelope.key] == nil
  }

  /// Returns the records that change when the newest keys receive `outputs`, one each. The result
  /// includes the records whose outputs are evicted. Pass it to `update`.
  package func changes(caching outputs: [Bytes?]) -> [Record] {
    var added = Array(records.suffix(outputs.count))
    var bytes = cachedBytes
    for (i, output) in outputs.suffix(added.count).enumerated() {
      guard let output, output.count <= Self.outputBytesMax else { continue }
      added[i].output = output.detached
      bytes += output.count
    }
    var evicted: [Record] = []
    var i = max(0, firstCached - firstSequence)
    while bytes > Self.cachedBytesMax, i < records.count - added.count {
      var record = records[i]
      i += 1
      guard let output = record.output.take() else { continue }
      bytes -= output.count
      evicted.append(record)
    }
    for i in added.indices where bytes > Self.cachedBytesMax {
      bytes -= added[i].output.take()?.count ?? 0
    }
    return evicted + added
  }

  /// Captures the keys, which decide whether later commands are applied. It omits the outputs,
  /// because equal outputs can have different encodings.
  func digest(followedBy state: @escaping StateDigest) -> StateDigest {
    { [records] hasher in
      for record in records {
        try hasher.combine(record.index)
        try hasher.combine(bytes: record.key)
      }
      try state(&hasher)
    }
  }

  package mutating func update(_ changes: [Record]) {
    for record in changes {
      let i = record.sequence - firstSequence
      if let evicted = exchange(&records[i], with: record).output {
        cachedBytes -= evicted.count
        firstCached = record.sequence + 1
      }
      cachedBytes += record.output?.count ?? 0
    }
  }
}

extension IdempotencyTable.Record {
  package init(decoding bytes: Bytes) throws(FormatError) {
    var reader = ByteReader(bytes.span)
    sequence = Int(try reader.counter())
    index = try reader.counter()
    key = Bytes(copying: try reader.span(Int(try reader.u8())))
    if try reader.u8() != 0 { output = Bytes(copying: try reader.span(reader.remaining)) }
  }

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: 18 + key.count + (output?.count ?? 0))
    writer.u64(UInt64(sequence))
    writer.u64(index)
    writer.u8(UInt8(key.count))
    writer.bytes(key.span)
    writer.u8(output == nil ? 0 : 1)
    if let output { writer.bytes(output.span) }
    return writer.finish()
  }

  /// Returns the output and the index of the original command, for a repetition at `position`.
  func result<Output>(at position: LogIndex, codec: LogCodec<Output>?) throws(ReplicatedLogError)
    -> (output: Output, index: LogIndex)
  {
    guard let output, let codec,
      case .success(let value) = Result(catching: { try codec.decode(output) })
    else { throw .outputNotCached(at: index) }
    // A key that was adopted with a database has an index of the old cluster.
    return (value, min(index, position))
  }

  /// Completes the proposer of a repeated command.
  func reply<Output>(to proposer: AnyProposalWaiter, codec: LogCodec<Output>?) {
    do {
      let original = try result(at: proposer.index, codec: codec)
      proposer.originalIndex = original.index
      unsafe proposer.succeed(unchecked: original.output)
    } catch { proposer.fail(error) }
  }
}

extension ReplicatedLogError {
  /// Ends the retries of a command. The caller gets the error of the uncertain attempt.
  static let retryTooLate = ReplicatedLogError(
    .invalidRequest, "the retry was skipped, because its idempotency key may have been forgotten")
}
