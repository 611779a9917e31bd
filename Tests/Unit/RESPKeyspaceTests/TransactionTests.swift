import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// Tests the encoding of transactions as log entries, which all future releases must be able to
/// read.
@Suite struct TransactionTests {
  /// Encodes `SET k v`, then an `EXEC` of two `INCR n` commands.
  private static let writesEntry: [UInt8] =
    Array("\nKV:".utf8) + [5, 2, 0, 0, 0]
    + [0, 3, 0, 0, 0, 3, 0, 0, 0] + Array("SET".utf8) + [1, 0, 0, 0] + Array("k".utf8)
    + [1, 0, 0, 0] + Array("v".utf8)
    + [1, 2, 0, 0, 0] + increment + increment
  private static let increment: [UInt8] =
    [2, 0, 0, 0, 4, 0, 0, 0] + Array("INCR".utf8) + [1, 0, 0, 0] + Array("n".utf8)
  /// Encodes `RAFT SESSION`.
  private static let sessionEntry: [UInt8] =
    Array("\nKV:".utf8) + [5, 1, 0, 0, 0]
    + [0, 2, 0, 0, 0, 4, 0, 0, 0] + Array("RAFT".utf8) + [7, 0, 0, 0] + Array("SESSION".utf8)

  private func decode(_ bytes: [UInt8]) throws -> CommittedTransaction? {
    try CommittedTransaction(decoding: Bytes(bytes).span)
  }

  @Test func entryEncodingIsStable() throws {
    let requests: [Request] = [
      .command(Shell.arguments("SET k v")),
      .exec([Shell.arguments("INCR n"), Shell.arguments("INCR n")]),
    ]
    #expect(Transaction(requests: requests).encoded.array == Self.writesEntry)
    var keyspace = Keyspace()
    let replies = keyspace.apply(try #require(try decode(Self.writesEntry)), at: 1, time: .epoch)
      .map(\.reply)
    #expect(replies == [.ok, .array([.integer(1), .integer(2)])])
    #expect(
      keyspace.apply(try #require(try decode(Self.sessionEntry)), at: 2, time: .epoch).map(\.reply)
        == [
          .integer(1)
        ])
  }

  @Test(arguments: [1, 2, 3, 4, 6] as [UInt8])
  func otherFormatsAreRefused(version: UInt8) {
    var entry = Self.writesEntry
    entry[4] = version
    #expect(throws: FormatError.self) { try decode(entry) }
  }

  /// Decoding a truncated, extended or modified entry may throw, but must not trap. The decoder has
  /// to handle arbitrary bytes, because a valid checksum does not imply a well-formed payload.
  @Test func malformedEntriesDoNotTrap() throws {
    for entry in [Self.writesEntry, Self.sessionEntry] {
      for end in 5..<entry.count {
        #expect(throws: FormatError.self, "length \(end)") { try decode(Array(entry[..<end])) }
      }
      #expect(throws: FormatError.self) { try decode(entry + [0]) }
      for i in 4..<entry.count {
        for value in [0, 1, 0x7F, 0x80, 0xFF] as [UInt8] {
          var corrupt = entry
          corrupt[i] = value
          // The modified bytes may still encode a valid transaction.
          guard let transaction = try? decode(corrupt) else { continue }
          var keyspace = Keyspace()
          _ = keyspace.apply(transaction, at: 1, time: .epoch)
        }
      }
    }
  }

  /// A name that merely resembles `SET` is an unknown command. The cases cover extra NUL bytes, a
  /// non-ASCII letter whose uppercase form is `S`, an empty name and an overlong name.
  @Test(arguments: ["\0SET", "SET\0", "S\0ET", "ſet", "", "SETSETSETSETSETSET"])
  func lookalikeCommandNamesAreRejected(_ name: String) {
    let error = #expect(throws: CommandError.self) {
      try Command([Array(name.utf8), Array("k".utf8), Array("v".utf8)])
    }
    #expect(error?.message.hasPrefix("ERR unknown command '\(name)'") == true)
  }
}
