import LogFormat
import Raft
import TestSupport
import Testing

/// Tests that membership changes produce valid configurations whose quorums intersect.
@Suite struct ConfigurationTests {
  private func member(_ id: NodeID, incarnation: UInt64 = 1) -> Member {
    Member(id: id, incarnation: UID(high: incarnation, low: id), address: "node-\(id)")
  }

  private func makeConfiguration(_ ids: ClosedRange<NodeID>) throws -> Configuration {
    try Configuration(ids.map { member($0) })
  }

  private func errorCode(
    _ body: () throws -> Configuration
  ) -> ConfigurationError.Code? {
    do {
      _ = try body()
      return nil
    } catch {
      return (error as? ConfigurationError)?.code
    }
  }

  @Test func changingIncarnationRequiresRemovingMemberFirst() throws {
    let three = try makeConfiguration(1...3)
    let wiped = member(3, incarnation: 2)
    #expect(errorCode { try three.applying([.voter(wiped)]) } == .incarnationMismatch)
    #expect(errorCode { try three.applying([.learner(wiped)]) } == .incarnationMismatch)
    #expect(
      errorCode { try three.enteringJoint([.voter(wiped)], transition: .automatic) }
        == .incarnationMismatch)
    let replaced = try three.applying([.remove(3)]).applying([.voter(wiped)])
    #expect(replaced[3]?.incarnation == wiped.incarnation)
  }

  /// A joint change cannot remove a member and add the same ID with a new incarnation. That ID
  /// could otherwise vote twice in the joint configuration, once per incarnation.
  @Test func jointChangeCannotReplaceIncarnation() throws {
    let wiped = member(3, incarnation: 2)
    let three = try makeConfiguration(1...3)
    #expect(
      errorCode { try three.enteringJoint([.remove(3), .voter(wiped)], transition: .automatic) }
        == .incarnationMismatch)
  }

  /// A joining member does not count toward the quorum, and adding an existing voter as `joining`
  /// has no effect.
  @Test func joiningMemberDoesNotAffectQuorum() throws {
    let three = try makeConfiguration(1...3)
    #expect(try three.applying([.joining(member(3))]) == three)
    var joining = member(4)
    joining.replaced = 3
    let four = try three.applying([.joining(joining)])
    #expect(four.quorum == three.quorum && four[4]?.replaced == 3 && four[4]?.suffrage == .joining)
    // Once node 3 is removed, node 4 is no longer marked as its replacement. Otherwise, if a new
    // member were added with ID 3, promoting node 4 would remove that member.
    #expect(try four.applying([.remove(3)])[4]?.replaced == nil)
    let joint = try four.enteringJoint([.voter(joining), .remove(3)], transition: .automatic)
    #expect(joint[4]?.suffrage == .incoming && joint[3]?.suffrage == .outgoing)
    #expect(try joint.leavingJoint().members.map(\.id) == [1, 2, 4])
    var selfReplacing = member(4)
    selfReplacing.replaced = 4
    #expect(errorCode { try three.applying([.joining(selfReplacing)]) } == .malformed)
    selfReplacing.replaced = 0
    #expect(errorCode { try three.applying([.joining(selfReplacing)]) } == .malformed)
  }

  @Test func addressChangePreservesQuorumAndMembers() throws {
    let three = try makeConfiguration(1...3)
    let moved = try three.applying([.address(2, "elsewhere"), .address(9, "nowhere")])
    #expect(moved[2]?.address == "elsewhere" && moved.quorum == three.quorum)
    #expect(moved.members.count == 3)
  }

  @Test func invalidMemberListsAreRejected() {
    let joint = Member(id: 2, incarnation: UID(high: 1, low: 2), suffrage: .incoming)
    #expect(errorCode { try Configuration([member(1), joint]) } == .malformed)
    #expect(errorCode { try Configuration([member(2), member(1)]) } == .malformed)
    #expect(errorCode { try Configuration([member(1), member(1)]) } == .malformed)
    #expect(errorCode { try Configuration([member(0)]) } == .malformed)
    #expect(errorCode { try Configuration([]) } == .noVoters)
    #expect(errorCode { try Configuration([joint], joint: .automatic) } == .noVoters)
  }

  /// Returns whether the nodes can be split into two groups such that one group wins a vote under
  /// `a` and the other wins a vote under `b`.
  private func haveDisjointQuorums(_ a: Quorum, _ b: Quorum) -> Bool {
    let ids = Array(Set([a, b].flatMap { $0.incoming.voters + $0.outgoing.voters })).sorted()
    return (0..<1 << ids.count).contains { subset in
      func wins(_ quorum: Quorum, _ isIn: (Int) -> Bool) -> Bool {
        quorum.voteResult { id in isIn(ids.firstIndex(of: id)!) } == .won
      }
      return wins(a) { subset & 1 << $0 != 0 } && wins(b) { subset & 1 << $0 == 0 }
    }
  }

  @Test(arguments: 0..<40 as Range<UInt64>)
  func consecutiveConfigurationsHaveIntersectingQuorums(_ seed: UInt64) throws {
    var generator = SeededGenerator(seed: seed)
    var configuration = try makeConfiguration(1...NodeID(1 + seed % 5))
    var changeCounts = (simple: 0, joint: 0)
    for _ in 0..<60 {
      let changes: [MemberChange] = (0..<1 + generator.below(3)).map { _ in
        let id = NodeID(1 + generator.below(6))
        switch generator.below(4) {
        case 0: return .voter(member(id))
        case 1: return .learner(member(id))
        case 2: return .joining(member(id))
        default: return .remove(id)
        }
      }
      let next: Configuration
      do {
        if configuration.isJoint {
          next = try configuration.leavingJoint()
        } else if generator.below(2) == 0 {
          next = try configuration.applying(changes)
          changeCounts.simple += 1
        } else {
          next = try configuration.enteringJoint(changes, transition: .automatic)
          changeCounts.joint += 1
        }
      } catch {
        continue
      }
      #expect(!haveDisjointQuorums(configuration.quorum, next.quorum), "seed \(seed): \(next)")
      #expect(try Configuration(next.members, joint: next.joint) == next)
      #expect(next.members.allSatisfy { next.isVoter($0.id) == next.quorum.contains($0.id) })
      configuration = next
    }
    #expect(changeCounts.simple > 0 && changeCounts.joint > 0)
  }
}
