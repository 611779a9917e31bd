// ArgumentsTests: a word that is no text is refused, and shown as it is.

import RaftLogToolSupport
import Testing

@Suite struct ArgumentsTests {
  @Test func textIsTaken() throws {
    try Arguments.validateUTF8([])
    let words = ["raftlog", "größer\u{FFFD}"]
    try Arguments.validateUTF8(words.map { Array($0.utf8) })
  }

  @Test func theFirstWordThatIsNoTextIsNamed() throws {
    let arguments = [Array("raftlog".utf8), Array("read".utf8), [0x61, 0xFF, 0x62], [0xC3]]
    let error = try #require(throws: CommandFailure.self) { try Arguments.validateUTF8(arguments) }
    #expect(error.message.hasPrefix("argument 2, a\\xffb, is not valid UTF-8"))
  }

  /// However the program was started, its own name is nobody's path.
  @Test func theProgramsOwnNameIsNotRead() throws {
    try Arguments.validateUTF8([[0xFF], Array("read".utf8)])
  }
}
