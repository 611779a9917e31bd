import LogBuffers
import LogFormat
import RaftRuntime
import Testing

@Suite struct ReplicaComparisonTests {
  private func judge(_ answers: [DigestAnswer]) -> ReplicaComparison {
    ReplicaComparison(index: 9, answers: answers.enumerated().map { (NodeID($0 + 1), $1) })
  }

  @Test(
    arguments: [
      ([5], []), ([5, 5], []), ([5, 6], [1, 2]), ([6, 5, 5], [1]), ([5, 6, 7], [1, 2, 3]),
      ([5, 5, 6, 6], [1, 2, 3, 4]), ([5, 6, 5, 7, 5], [2, 4]),
    ] as [([UInt64], [NodeID])])
  func onlyAMajorityAgrees(_ digests: [UInt64], _ differing: [NodeID]) {
    let result = judge(digests.map { .digest($0, basis: "") })
    #expect(result.differing == differing && result.isConsistent == differing.isEmpty)
    #expect((result.agreeing + differing).sorted() == Array(1...NodeID(digests.count)))
  }

  @Test func missingAnswerIsNeverConsistent() {
    let result = judge([.digest(5, basis: ""), .failure("it is down"), .digest(5, basis: "")])
    #expect(!result.isConsistent)
    #expect(
      "\(result)"
        == "replicas compared at index 9; agreeing nodes: 1, 3; no answer from node 2: it is down")
    #expect(!judge([.failure("it is down")]).isConsistent)
  }

  @Test func digestOfAnotherVersionCanAgreeButNotDiffer() {
    let old = DigestAnswer.digest(5, basis: "old")
    #expect(judge([.digest(5, basis: "new"), old, old]).agreeing == [1, 2, 3])
    let result = judge([.digest(6, basis: "new"), old, old, .digest(7, basis: "old")])
    #expect(result.agreeing == [2, 3] && result.differing == [4])
    #expect(Array(result.unanswered.keys) == [1])
  }

  @Test(
    arguments: [
      .request(id: .max, index: 3), .answer(id: 1, .pending(progress: 2)),
      .answer(id: 1, .digest(.max, basis: "basis")), .answer(id: 1, .failure("reason")),
      .verdict(index: 3, differing: []), .verdict(index: 3, differing: [2, .max]),
    ] as [ComparisonMessage])
  func messageSurvivesEncoding(_ message: ComparisonMessage) throws {
    #expect(try ComparisonMessage(decoding: message.encoded) == message)
  }

  /// Type 5 announces more members than the message has.
  @Test(arguments: [0, 5, 6] as [UInt8]) func invalidMessageIsRejected(type: UInt8) {
    let bytes = Bytes([type] + [UInt8](repeating: 0xFF, count: 24))
    #expect(throws: FormatError.self) { try ComparisonMessage(decoding: bytes) }
  }
}
