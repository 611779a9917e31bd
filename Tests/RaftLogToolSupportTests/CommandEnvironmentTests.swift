// CommandEnvironmentTests: what a command prints within another program, and where its paths lead.

import RaftLogToolSupport
import Testing

@Suite struct CommandEnvironmentTests {
  @Test func whatIsPrintedIsKept() throws {
    let surroundings = CommandEnvironment(directories: nil)
    try CommandEnvironment.$current.withValue(surroundings) {
      var output = Output.standard
      try output.line("one")
      #expect(surroundings.output.isEmpty, "nothing is printed before it is flushed")
      try output.line(UInt64(2))
      try output.flush()
      StandardError.line("three\u{1B}")
      StandardError.progress("four")
    }
    #expect(surroundings.output == Array("one\n2\n".utf8))
    #expect(surroundings.errors == Array("three\\x1b\n".utf8), "memory is no terminal")
  }

  @Test func runsDoNotShareWhatTheyPrint() throws {
    let (outer, inner) = (
      CommandEnvironment(directories: nil), CommandEnvironment(directories: nil)
    )
    CommandEnvironment.$current.withValue(outer) {
      CommandEnvironment.$current.withValue(inner) { StandardError.line("inner") }
      StandardError.line("outer")
    }
    #expect(CommandEnvironment.current == nil)
    #expect(outer.errors == Array("outer\n".utf8))
    #expect(inner.errors == Array("inner\n".utf8))
  }

  @Test func whatIsPrintedIntoMemoryHasNoColour() {
    CommandEnvironment.$current.withValue(CommandEnvironment(directories: nil)) {
      #expect(!Terminal.output.isTerminal && !Terminal.error.isTerminal)
      #expect(Terminal.output.styled("text", .bad) == "text")
    }
  }

  @Test func otherDirectoriesAreNotThere() throws {
    CommandEnvironment.$current.withValue(CommandEnvironment(directories: [:])) {
      #expect(throws: (any Error).self) { try CommandEnvironment.directory("/") }
      #expect(CommandEnvironment.file("/etc/passwd") == nil)
    }
    #expect(throws: Never.self) { try CommandEnvironment.directory("/") }
  }
}
