import RaftSimulation
import SystemPackage
import TestSupport
import Testing

/// Runs each script in `Scenarios` and compares its output with the recorded transcript.
///
/// Set `RAFTLOG_REWRITE=1` to regenerate the transcripts. Review the diff before committing it,
/// because it shows how the protocol's behavior has changed.
@Suite struct ScenarioTests {
  private static let folder = FilePath(#filePath).removingLastComponent().appending("Scenarios")
    .string

  private static let names: [String] =
    ((try? TextFile.names(below: folder, ending: ".scenario")) ?? []).sorted()

  @Test func scenarioFilesExist() { #expect(Self.names.count >= 15) }

  @Test(arguments: names)
  func scenarioMatchesRecordedTranscript(_ name: String) throws {
    let scenario = Scenario()
    try scenario.run(try TextFile.text(of: name, in: Self.folder))
    let transcript = String(name.dropLast("scenario".count)) + "transcript"
    if EnvironmentVariable.value(of: "RAFTLOG_REWRITE") == "1" {
      try TextFile.write(scenario.transcript, to: transcript, in: Self.folder)
    }
    let expected = try TextFile.text(of: transcript, in: Self.folder)
    #expect(scenario.transcript == expected)
  }

  @Test(
    arguments: [
      ("timeout 1", "must be “cluster”"), ("cluster voters=0", "1 to 9 voters"),
      ("cluster voters=x", "invalid number"), ("cluster wings=2", "unknown cluster option “wings”"),
      ("cluster voters=3\ntimeout 4", "unknown node"),
      ("cluster voters=3\nfly 1", "unknown statement"),
      ("cluster voters=3\nexpect 1 leader", "expected leader, found follower"),
      ("cluster voters=3\nexpect 1 term=2", "expected 2, found 0"),
      ("cluster voters=3\nadvance 3", "invalid duration"),
      ("cluster voters=3\ndeliver one 1>2", "no matching message"),
      ("cluster voters=3\npropose 1", "as NAME"), ("cluster voters=3\ndrop 12", "invalid link"),
      ("cluster voters=3\npropose 1 as a\nexpect a pending", "found rejected"),
    ])
  func scriptErrorReportsReasonAndLine(_ text: String, _ reason: String) {
    do {
      try Scenario().run(text)
      Issue.record("expected “\(text)” to fail")
    } catch {
      #expect("\(error)".contains(reason) && error.line == text.split(separator: "\n").count)
    }
  }
}
