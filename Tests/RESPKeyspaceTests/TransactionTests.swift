// TransactionTests: what entries of the log hold of commands: bytes that every program after this one reads.

import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

@Suite struct TransactionTests {
  /// `SET k v`, and `INCR n` twice in an EXEC, at 258 ms.
  private static let first: [UInt8] =
    Array("\nKV:".utf8) + [1, 2, 1, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0]
    + [0, 3, 0, 0, 0, 3, 0, 0, 0] + Array("SET".utf8) + [1, 0, 0, 0] + Array("k".utf8)
    + [1, 0, 0, 0] + Array("v".utf8)
    + [1, 2, 0, 0, 0] + increment + increment
  private static let increment: [UInt8] =
    [2, 0, 0, 0, 4, 0, 0, 0] + Array("INCR".utf8) + [1, 0, 0, 0] + Array("n".utf8)
  /// `RAFT SESSION`: another version.
  private static let second: [UInt8] =
    Array("\nKV:".utf8) + [2, 2, 1, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0]
    + [0, 2, 0, 0, 0, 4, 0, 0, 0] + Array("RAFT".utf8) + [7, 0, 0, 0] + Array("SESSION".utf8)

  private func read(_ bytes: [UInt8]) throws -> CommittedTransaction? {
    try CommittedTransaction(decoding: Bytes(bytes).span)
  }

  @Test func entriesStayAsTheyAre() throws {
    let requests: [Request] = [
      .command(Shell.words("SET k v")), .exec([Shell.words("INCR n"), Shell.words("INCR n")]),
    ]
    #expect(Transaction(time: 258, requests: requests).encoded.array == Self.first)
    let session = Transaction(time: 258, requests: [.command(Shell.words("RAFT SESSION"))])
    #expect(session.encoded.array == Self.second)
    var keyspace = Keyspace()
    let replies = keyspace.apply(try #require(try read(Self.first))).map(\.reply)
    #expect(replies == [.ok, .array([.integer(1), .integer(2)])])
    #expect(keyspace.apply(try #require(try read(Self.second))).map(\.reply) == [.integer(1)])
  }

  /// The checksum of the entry says that nobody wrote this: it may be anything.
  @Test func damagedEntriesAreRefused() throws {
    for entry in [Self.first, Self.second] {
      for end in 5..<entry.count {
        #expect(throws: FormatError.self, "\(end) bytes of it") { try read(Array(entry[..<end])) }
      }
      #expect(throws: FormatError.self) { try read(entry + [0]) }
      for i in 4..<entry.count {
        for value in [0, 1, 0x7F, 0x80, 0xFF] as [UInt8] {
          var damaged = entry
          damaged[i] = value
          // It may be another command now.
          guard let transaction = try? read(damaged) else { continue }
          var keyspace = Keyspace()
          _ = keyspace.apply(transaction)
        }
      }
    }
  }

  /// What looks like a name is none with something in front of it, behind it, or in the middle.
  @Test(arguments: ["\0SET", "SET\0", "S\0ET", "ſet", "", "SETSETSETSETSETSET"])
  func namesAreTakenExactly(_ name: String) {
    let error = #expect(throws: CommandError.self) {
      try Command([Array(name.utf8), Array("k".utf8), Array("v".utf8)])
    }
    #expect(error?.message.hasPrefix("ERR unknown command '\(name)'") == true)
  }
}
