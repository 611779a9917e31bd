import LogFormat
import Raft
import Testing

/// Checks membership changes against the `confchange` test data of etcd-io/raft.
///
/// There is one intentional difference (`zero.txt`). etcd ignores a change to node 0, whereas
/// raftlog rejects it, because silently skipping part of a change would hide the caller's mistake.
@Suite(.enabled(if: VectorFile.isAvailable, "set RAFTLOG_VECTORS to the test vector directory"))
struct ConfigurationVectorTests {
  /// The error that raftlog is expected to throw where it differs from etcd, keyed by file name.
  /// Each listed file has exactly one test case that etcd accepts and raftlog rejects.
  private static let knownDifferences: [String: ConfigurationError.Code] = [
    "confchange/zero.txt": .malformed
  ]

  private static func parseChange(_ token: Substring) throws -> MemberChange {
    let id = try #require(NodeID(token.dropFirst()))
    let member = Member(id: id, incarnation: UID(high: 0, low: id))
    switch token.first {
    case "v": return .voter(member)
    case "l": return .learner(member)
    case "r": return .remove(id)
    default: return .address(id, "elsewhere")
    }
  }

  /// Formats a configuration in etcd's notation.
  private static func describe(_ configuration: Configuration) -> String {
    let quorum = configuration.quorum
    func list(_ ids: [NodeID]) -> String { "(\(ids.map { "\($0)" }.joined(separator: " ")))" }
    func members(_ suffrage: Suffrage) -> [NodeID] {
      configuration.members.filter { $0.suffrage == suffrage }.map(\.id)
    }
    var text = "voters=" + list(quorum.incoming.voters)
    if configuration.isJoint { text += "&&" + list(quorum.outgoing.voters) }
    if !members(.learner).isEmpty { text += " learners=" + list(members(.learner)) }
    if !members(.demoted).isEmpty { text += " learners_next=" + list(members(.demoted)) }
    if configuration.joint == .automatic { text += " autoleave" }
    return text
  }

  private static func nextConfiguration(
    _ configuration: Configuration, _ block: VectorBlock
  ) throws -> Configuration {
    let changes = try block.input.flatMap { try $0.split(separator: " ").map(parseChange) }
    switch block.directive {
    case "simple": return try configuration.applying(changes)
    case "enter-joint":
      let isAutomatic = block["autoleave"] == "true"
      return try configuration.enteringJoint(
        changes, transition: isAutomatic ? .automatic : .explicit)
    default:
      #expect(block.directive == "leave-joint")
      return try configuration.leavingJoint()
    }
  }

  @Test(arguments: VectorFile.names(in: "confchange"))
  func configurationChangesMatchEtcd(_ name: String) throws {
    var configuration = Configuration()
    var differing = 0
    for block in try VectorFile.blocks(of: name) {
      let expected = try #require(block.expected.first)
      do {
        configuration = try Self.nextConfiguration(configuration, block)
        #expect(
          Self.describe(configuration) == expected, "\(name), line \(block.line)")
      } catch let error as ConfigurationError {
        let isRejectedByEtcd = !expected.hasPrefix("voters=")
        if isRejectedByEtcd { continue }
        differing += 1
        #expect(
          Self.knownDifferences[name] == error.code, "\(name), line \(block.line): \(error)")
      }
    }
    #expect(
      differing == (Self.knownDifferences[name] == nil ? 0 : 1),
      "\(name): unexpected difference count")
  }
}
