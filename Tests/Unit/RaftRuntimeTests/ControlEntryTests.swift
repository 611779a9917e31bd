import LogBuffers
import RaftRuntime
import Testing

@Suite struct ControlEntryTests {
  /// Logs of 0.1.0 contain these bytes, and the golden directories have only some of them.
  @Test func encodingIsFrozen() throws {
    let encodings: [ControlEntry: Bytes] = [
      .retention(.trim(before: 0x102, policyIndex: 3)):
        [1, 1, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0],
      .retention(.policy(bytes: 0x102, age: 3)):
        [1, 2, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0],
      .retention(.age(before: 0x102, 3)): [1, 3, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0],
      .retention(.release): [1, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
      .version(0x102): [2, 2, 1, 0, 0],
      .initialState([7, 8]): [3, 7, 8],
      .comparison(id: 0x102): [4, 2, 1, 0, 0, 0, 0, 0, 0],
      .tick: [5],
      .recovery(nonce: 0x102): [6, 2, 1, 0, 0, 0, 0, 0, 0],
    ]
    for (entry, bytes) in encodings {
      #expect(entry.encoded == bytes)
      #expect(try ControlEntry(decoding: bytes) == entry)
    }
  }
}
