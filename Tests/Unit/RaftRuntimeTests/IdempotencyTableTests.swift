import LogBuffers
import LogFormat
import LogStorage
import RaftRuntime
import Testing

@Suite struct IdempotencyTableTests {
  private var table = IdempotencyTable()

  private mutating func insert(_ key: Int) -> (isNew: Bool, record: IdempotencyTable.Record) {
    table.insert(Bytes("\(key)"), at: LogIndex(key + 1))
  }

  @Test mutating func keyIsForgottenOnlyAfterTheLimit() {
    for key in 0..<IdempotencyTable.keysMax { _ = insert(key) }
    let isNew = [0, IdempotencyTable.keysMax, 1, 0].map { insert($0).isNew }
    #expect(isNew == [false, true, false, true])
  }

  @Test mutating func retryIsSkippedOnlyIfItsFirstAttemptMayBeForgotten() {
    func isTooLate(_ key: String, after index: LogIndex?) -> Bool {
      var envelope = CommandEnvelope(key: Bytes(key), command: Bytes("command"))
      envelope.retriesAfter = index
      let decoded = CommandEnvelope(decoding: envelope.encoded)
      #expect(decoded.retriesAfter == index && decoded.command == envelope.command)
      return table.isTooLate(decoded, at: 200_000)
    }
    for key in 0..<IdempotencyTable.keysMax { _ = insert(key) }
    #expect(!isTooLate("new", after: 0))
    _ = insert(IdempotencyTable.keysMax)
    #expect(isTooLate("0", after: 0))
    #expect(!isTooLate("1", after: 0) && !isTooLate("0", after: nil))
    #expect(!isTooLate("new", after: 2))
  }

  /// Replicas divide the log into batches differently, and must still evict the same outputs.
  @Test(arguments: [1, 7, 40]) mutating func evictionKeepsKeysInAnyBatchSize(_ size: Int) {
    let output = Bytes([UInt8](repeating: 1, count: IdempotencyTable.outputBytesMax))
    for first in stride(from: 0, to: 40, by: size) {
      let keys = first..<min(first + size, 40)
      for key in keys { _ = insert(key) }
      table.update(table.changes(caching: keys.map { _ in output }))
    }
    let repeated = (0..<40).map { insert($0) }
    #expect(!repeated.contains { $0.isNew })
    #expect(repeated.map { $0.record.output != nil } == (0..<40).map { $0 >= 24 })
  }

  @Test mutating func missingRecordIsDetected() throws {
    for key in 0..<3 { _ = insert(key) }
    let records = try table.allRecords.map { try IdempotencyTable.Record(decoding: $0.encoded) }
    #expect(try IdempotencyTable(records.reversed(), insertedCount: 3).allRecords == records)
    #expect(throws: StateError.self) {
      try IdempotencyTable(Array(records[1...]), insertedCount: 3)
    }
  }

  @Test(arguments: ["", "key"]) func envelopePreservesACommandThatLooksLikeOne(_ key: String) {
    let command = CommandEnvelope(key: Bytes("inner"), command: Bytes("command")).encoded
    let decoded = CommandEnvelope(
      decoding: CommandEnvelope(key: Bytes(key), command: command).encoded)
    #expect(decoded.key == Bytes(key) && decoded.command == command)
  }
}
