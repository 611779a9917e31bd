import LogFormat
import Raft
import TestSupport
import Testing

/// Fails if `RAFTLOG_VECTORS` names a directory that does not contain the test vectors. Without
/// this check, a wrong path would cause the conformance tests to be skipped silently.
@Suite(.enabled(if: !VectorFile.folder.isEmpty, "RAFTLOG_VECTORS is not set"))
struct VectorFileTests {
  @Test func configuredDirectoryContainsVectors() {
    #expect(VectorFile.isAvailable, "not in \(VectorFile.folder)")
  }
}

/// Checks majority and joint quorums against the `quorum` test data of etcd-io/raft.
@Suite(.enabled(if: VectorFile.isAvailable, "set RAFTLOG_VECTORS to the test vector directory"))
struct QuorumVectorTests {
  private static func ids(_ list: [String]?) -> [NodeID] {
    (list ?? []).compactMap { NodeID($0) }
  }

  /// Returns the quorum that a block describes, and a value for each voter. The values are taken in
  /// order from the block's list argument with the name `argument`. If the list is too short, the
  /// remaining voters have no value.
  private static func parse(
    _ block: VectorBlock, _ argument: String
  ) throws -> (quorum: Quorum, valueByID: [NodeID: String]) {
    let incoming = ids(block.list("cfg"))
    let outgoing = block["cfgj"] == "zero" ? [] : ids(block.list("cfgj"))
    var valueByID: [NodeID: String] = [:]
    var remaining = (block.list(argument) ?? [])[...]
    for id in incoming + outgoing where valueByID[id] == nil {
      guard let value = remaining.popFirst() else { break }
      valueByID[id] = value
    }
    #expect(remaining.isEmpty, "line \(block.line) has more values than members")
    return (Quorum(incoming: Majority(incoming), outgoing: Majority(outgoing)), valueByID)
  }

  @Test(arguments: VectorFile.names(in: "quorum").filter { $0.hasSuffix("commit.txt") })
  func commitIndexMatchesEtcd(_ name: String) throws {
    let blocks = try VectorFile.blocks(of: name).filter { $0.directive == "committed" }
    #expect(blocks.count > 10)
    for block in blocks {
      let (quorum, valueByID) = try Self.parse(block, "idx")
      // An empty quorum commits every index, which etcd prints as infinity.
      let last = try #require(block.expected.last)
      let expected = LogIndex(last)
      #expect(expected != nil || last.hasSuffix("∞"))
      for quorum in [quorum, Quorum(incoming: quorum.outgoing, outgoing: quorum.incoming)] {
        let agreed = quorum.agreedIndex { valueByID[$0].flatMap { LogIndex($0) } ?? 0 }
        #expect(agreed == expected, "\(name), line \(block.line)")
      }
    }
  }

  @Test(arguments: VectorFile.names(in: "quorum").filter { $0.hasSuffix("vote.txt") })
  func voteResultMatchesEtcd(_ name: String) throws {
    let results: [String: VoteResult] = [
      "VotePending": .pending, "VoteWon": .won, "VoteLost": .lost,
    ]
    let blocks = try VectorFile.blocks(of: name).filter { $0.directive == "vote" }
    #expect(blocks.count > 10)
    for block in blocks {
      let (quorum, valueByID) = try Self.parse(block, "votes")
      let last = try #require(block.expected.last)
      let expected = try #require(results[last])
      for quorum in [quorum, Quorum(incoming: quorum.outgoing, outgoing: quorum.incoming)] {
        let result = quorum.voteResult { id in
          switch valueByID[id] {
          case "y"?: true
          case "n"?: false
          default: nil
          }
        }
        #expect(result == expected, "\(name), line \(block.line)")
      }
    }
  }
}
