// ScenarioTests: the scripts of Scenarios, each with the transcript of what happened.
//
// A transcript is there to be read: a change of it is a change of the protocol's behaviour, and is looked
// at before it is kept. RAFTLOG_REWRITE=1 writes them anew.

import RaftSimulation
import SystemPackage
import TestSupport
import Testing

@Suite struct ScenarioTests {
  private static let folder = FilePath(#filePath).removingLastComponent().appending("Scenarios")
    .string

  private static let names: [String] =
    ((try? TextFile.names(below: folder, ending: ".scenario")) ?? []).sorted()

  @Test func thereAreScenarios() { #expect(Self.names.count >= 15) }

  @Test(arguments: names)
  func aScenarioHappensAsItIsWritten(_ name: String) throws {
    let scenario = Scenario()
    try scenario.run(try TextFile.text(of: name, in: Self.folder))
    let transcript = String(name.dropLast("scenario".count)) + "transcript"
    if EnvironmentVariable.value(of: "RAFTLOG_REWRITE") == "1" {
      try TextFile.write(scenario.transcript, to: transcript, in: Self.folder)
    }
    let known = try TextFile.text(of: transcript, in: Self.folder)
    #expect(scenario.transcript == known)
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
  func whatCannotBeReadSaysWhere(_ text: String, _ reason: String) {
    do {
      try Scenario().run(text)
      Issue.record("“\(text)” was taken")
    } catch {
      #expect("\(error)".contains(reason) && error.line == text.split(separator: "\n").count)
    }
  }
}
