import LogBuffers
import LogFormat
import TestSupport
import Testing

struct VoteFileTests {
  private static let states = [
    HardState(), HardState(term: 1), HardState(term: 7, vote: 0), HardState(term: 7, vote: 3),
    HardState(term: Layout.indexMax, vote: .max),
  ]

  private func file(_ state: HardState) -> VoteFile {
    VoteFile(
      generation: 12, state: state, incarnation: Sample.incarnation, group: Sample.group)
  }

  private func decode(_ bytes: Bytes) throws -> VoteFile { try VoteFile(decoding: bytes.span) }

  /// Overwrites a field of a sample vote file and recomputes the checksum.
  private func patched<T: FixedWidthInteger & BitwiseCopyable>(
    at offset: Int, with value: T
  ) -> Bytes {
    file(HardState(term: 7, vote: 3)).encoded().replacing(at: offset, with: value)
      .updatingChecksum(at: 8, covering: 12..<Layout.voteFile)
  }

  @Test(arguments: states)
  func hardStateRoundTrips(_ state: HardState) throws {
    let bytes = file(state).encoded()
    #expect(bytes.count == Layout.voteFile)
    #expect(try decode(bytes) == file(state))
  }

  @Test(arguments: [
    LossRecord(term: 7, upperBound: nil), LossRecord(term: 0, upperBound: LogPosition()),
    LossRecord(term: 7, upperBound: LogPosition(term: 6, index: Layout.indexMax)),
  ])
  func lossRecordRoundTrips(_ lossRecord: LossRecord) throws {
    var vote = file(HardState(term: 7, vote: 3))
    vote.lossRecord = lossRecord
    #expect(try decode(vote.encoded()) == vote)
    #expect(errorCode { try decode(patched(at: 80, with: UInt8(3))) } == .inconsistent)
  }

  @Test func clusterMemberFlagRoundTrips() throws {
    var vote = file(HardState(term: 7, vote: 3))
    vote.isClusterMember = true
    #expect(try decode(vote.encoded()) == vote)
    #expect(errorCode { try decode(patched(at: 81, with: UInt8(2))) } == .inconsistent)
  }

  @Test func clusterNameRoundTrips() throws {
    var vote = file(HardState(term: 7, vote: 3))
    let name = try #require(ClusterName(String(repeating: "n", count: 255)))
    vote.clusterName = name
    #expect(try decode(vote.encoded()) == vote)
    // A name of one byte, which is a line feed or is not UTF-8.
    for bytes: UInt16 in [0x0A01, 0xFF01] {
      #expect(errorCode { try decode(patched(at: 120, with: bytes)) } == .inconsistent)
    }
  }

  @Test func voteForNodeZeroDiffersFromNoVote() throws {
    #expect(try decode(file(HardState(term: 7, vote: 0)).encoded()).state.vote == 0)
    #expect(try decode(file(HardState(term: 7)).encoded()).state.vote == nil)
  }

  @Test(arguments: states)
  func bitFlipsInVoteFileAreDetected(_ state: HardState) {
    let undetected = file(state).encoded().undetectedFlips { bytes in
      errorCode { try decode(bytes) } != nil
    }
    #expect(undetected == [])
  }

  @Test func wrongFileSizeIsRejected() {
    let bytes = file(HardState(term: 1)).encoded()
    for count in [0, 8, 80, 511] {
      #expect(errorCode { try decode(bytes[0..<count]) } == .truncated)
    }
    #expect(errorCode { try decode(Bytes(bytes.array + [0])) } == .truncated)
  }

  @Test func unknownMajorVersionIsUnsupported() {
    for major in [0, 1, 3, UInt16.max] as [UInt16] {
      #expect(errorCode { try decode(patched(at: 12, with: major)) } == .unsupported)
    }
    #expect(errorCode { try decode(patched(at: 14, with: UInt16(9))) } == nil)
  }

  @Test func invalidVoteFlagIsRejected() {
    #expect(errorCode { try decode(patched(at: 40, with: UInt8(2))) } == .inconsistent)
    #expect(errorCode { try decode(patched(at: 40, with: UInt8(0))) } == nil)
  }

  @Test func zeroedFileIsRejected() {
    #expect(errorCode { try decode(Bytes([UInt8](repeating: 0, count: 512))) } == .badMagic)
  }
}
