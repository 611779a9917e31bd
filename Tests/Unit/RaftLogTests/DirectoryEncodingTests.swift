import LogStorage
import Testing

/// Logs and snapshots of 0.1.0 contain this JSON, and the golden hosts have only some of it. The
/// compiler derives the keys from the names in the source, so renaming one changes the format.
@Suite struct DirectoryEncodingTests {
  private static let id = #"{"high":1,"low":2}"#
  private static let host = #"{"address":"a:1","id":1,"isDraining":true}"#
  private static let replica = #"{"host":1,"incarnation":\#(id),"version":3}"#
  private static let source = #"{"groupID":\#(id),"path":"/p","replica":\#(replica)}"#

  /// The mangled names of `GroupDirectory` and its `Command`. Both are internal, and a release
  /// build has no `@testable` imports.
  private let state = "7RaftLog14GroupDirectoryV"
  private let command = "7RaftLog14GroupDirectoryV7CommandO"

  private func reencoded(_ json: String, as mangledName: String) throws -> String {
    func reencoded<Value: Codable & Sendable>(as type: Value.Type) throws -> String {
      let codec = LogCodec.json(type)
      return try codec.encode(codec.decode(Bytes(json))).text
    }
    let found = _typeByName(mangledName) as? any (Codable & Sendable).Type
    let type = try #require(found)
    return try reencoded(as: type)
  }

  @Test(arguments: [
    #"{"initialize":{"hosts":[\#(host)],"tag":7}}"#,
    #"{"skip":{"serial":7}}"#,
    #"{"addHost":{"_0":\#(host)}}"#,
    #"{"drain":{"_0":1,"to":2,"unreachable":[3]}}"#,
    #"{"drain":{"_0":1,"unreachable":[]}}"#,
    #"{"removeHost":{"_0":1}}"#,
    #"{"create":{"_0":"g","gap":7,"hosts":[1],"source":\#(source)}}"#,
    #"{"create":{"_0":"g","hosts":[1]}}"#,
  ])
  func commandIsFrozen(json: String) throws {
    #expect(try reencoded(json, as: command) == json)
  }

  @Test(arguments: [
    #"{"place":{"_0":[1,2]}}"#,
    #"{"move":{"from":1,"to":2}}"#,
    #"{"delete":{}}"#,
    #"{"enroll":{"_0":\#(replica),"replacing":\#(id),"revision":3}}"#,
    #"{"enroll":{"_0":{"host":1,"incarnation":\#(id)},"revision":3}}"#,
    #"{"found":{}}"#,
    #"{"prepare":{"archived":9,"revision":3}}"#,
    #"{"prepared":{"_0":1,"revision":3}}"#,
    #"{"advance":{"_0":9}}"#,
    #"{"settle":{"_0":[\#(replica)],"index":9,"revision":3}}"#,
    #"{"confirm":{}}"#,
    #"{"takeSource":{}}"#,
    #"{"drop":{"_0":1}}"#,
  ])
  func changeOfGroupIsFrozen(change: String) throws {
    let json = #"{"change":{"_0":"g","_2":\#(change),"generation":7}}"#
    #expect(try reencoded(json, as: command) == json)
  }

  /// One snapshot has every optional field, and the other has none.
  @Test(arguments: [
    #"""
    {"forgotten":[[1,2]],"hosts":[\#(host)],"lastSerial":7,"leavingHosts":[4],"records":{"g":{\#
    "archivedIndex":9,"founders":[\#(replica)],"generation":7,"groupID":\#(id),\#
    "hasTakenSource":true,"hosts":[1],"isDeleted":true,"isSettled":false,"name":"g",\#
    "prepared":[1],"replicas":[\#(replica)],"revision":3,"settledIndex":8,"source":\#(source),\#
    "vacated":[2]}},"removedHosts":[4],"tombstones":[6]}
    """#,
    #"""
    {"hosts":[],"lastSerial":7,"records":{"g":{"founders":[],"generation":7,"hosts":[1],\#
    "isDeleted":false,"isSettled":true,"name":"g","replicas":[],"revision":0,"settledIndex":0}},\#
    "removedHosts":[]}
    """#,
  ])
  func snapshotIsFrozen(json: String) throws {
    #expect(try reencoded(json, as: state) == json)
  }
}
