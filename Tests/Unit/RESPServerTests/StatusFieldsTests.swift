import RESPServer
import Testing

/// Tests the parsing of replies to `RAFT STATUS`.
@Suite struct StatusFieldsTests {
  private let status = StatusFields(
    parsing: [
      "members:2", "member10:address=[::1]:7001,suffrage=voter", "member9:address=a:1,lag=3",
      "damage0:file=vote-0,state=repaired,entries=none,fault=CRC: 1, expected=2", "",
    ].joined(separator: "\r\n"))

  @Test func membersAreOrderedByID() {
    #expect(status["members"] == "2")
    #expect(status.members.map(\.id) == [9, 10])
    #expect(status.members.map { $0.fields["address"] } == ["a:1", "[::1]:7001"])
  }

  @Test func faultMayContainSeparators() {
    #expect(status.damagedFiles.map { $0["fault"] } == ["CRC: 1, expected=2"])
  }
}
