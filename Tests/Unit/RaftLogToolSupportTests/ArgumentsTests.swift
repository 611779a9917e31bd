import RaftLogToolSupport
import Testing

@Suite struct ArgumentsTests {
  @Test func validUTF8IsAccepted() throws {
    let arguments = ["raftlog", "größer\u{FFFD}"]
    try Arguments.validateUTF8(arguments.map { Array($0.utf8) })
  }

  @Test func errorIdentifiesFirstInvalidArgument() throws {
    let arguments = [Array("raftlog".utf8), Array("read".utf8), [0x61, 0xFF, 0x62], [0xC3]]
    let error = try #require(throws: CommandFailure.self) { try Arguments.validateUTF8(arguments) }
    #expect(error.message.hasPrefix("argument 2, a\\xffb, is not valid UTF-8"))
  }

  /// The program name may be invalid UTF-8, because it is never used as a path.
  @Test func programNameIsNotValidated() throws {
    try Arguments.validateUTF8([[0xFF], Array("read".utf8)])
  }

  @Test func missingProgramNameIsRejected() {
    #expect(throws: CommandFailure.self) { try Arguments.validateUTF8([]) }
  }
}
