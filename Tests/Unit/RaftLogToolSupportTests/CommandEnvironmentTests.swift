import RaftLogToolSupport
import Testing

@Suite struct CommandEnvironmentTests {
  @Test func environmentCapturesOutputAndErrors() throws {
    let environment = CommandEnvironment(directories: nil)
    try CommandEnvironment.$current.withValue(environment) {
      var output = Output.standard
      try output.line("one")
      #expect(environment.output.isEmpty, "output should be buffered until it is flushed")
      try output.line(UInt64(2))
      try output.flush()
      StandardError.line("three\u{1B}")
      StandardError.progress("four")
    }
    #expect(environment.output == Array("one\n2\n".utf8))
    #expect(environment.errors == Array("three\\x1b\n".utf8), "progress should not be captured")
  }

  @Test func nestedEnvironmentsCaptureSeparately() throws {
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

  @Test func capturedOutputIsNotColored() {
    CommandEnvironment.$current.withValue(CommandEnvironment(directories: nil)) {
      #expect(!Terminal.output.isTerminal && !Terminal.error.isTerminal)
      #expect(Terminal.output.styled("text", .bad) == "text")
    }
  }

  @Test func injectedDirectoriesHideRealFileSystem() throws {
    CommandEnvironment.$current.withValue(CommandEnvironment(directories: [:])) {
      #expect(throws: (any Error).self) { try CommandEnvironment.directory("/") }
      #expect(CommandEnvironment.file("/etc/passwd") == nil)
    }
    #expect(throws: Never.self) { try CommandEnvironment.directory("/") }
  }
}
