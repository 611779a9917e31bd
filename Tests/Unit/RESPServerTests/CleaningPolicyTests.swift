import LogFormat
import RESPServer
import RaftNode
import Testing

@Suite struct CleaningPolicyTests {
  /// Returns the MiB to relocate from segments of 64 MiB with the given live MiB each.
  private func decide(
    _ live: [Int], _ pressure: LogSpace.Pressure = .none, limitBytes: Int = .max
  ) -> Int? {
    var extents: [(firstIndex: LogIndex, liveBytes: Int)] = []
    for (segment, count) in live.enumerated() {
      extents += (0..<count).map { (LogIndex(1000 * segment + 1 + $0), 1 << 20) }
    }
    let space = LogSpace(
      segments: live.indices.map { (LogIndex(1000 * ($0 + 1)), 64 << 20) }, limitBytes: limitBytes,
      relocationBytesMax: .max, pressure: pressure)
    return CleaningPolicy().bytesToRelocate(of: extents, in: space).map { $0 >> 20 }
  }

  @Test func oldRecordIsMovedWithoutTheDenseDataAfterIt() {
    #expect(decide([1, 0, 64, 64]) == nil)
    #expect(decide([1, 0, 0, 64, 64]) == 1)
  }

  @Test func releasedSegmentsAreNotAGain() {
    #expect(decide([0, 0, 0, 0, 1, 64]) == nil)
  }

  @Test(arguments: [LogSpace.Pressure.none, .low, .full])
  func denseLogIsNeverCleaned(_ pressure: LogSpace.Pressure) {
    #expect(decide(Array(repeating: 63, count: 100), pressure) == nil)
  }

  @Test func shortageOfSpaceLowersTheRequiredGain() {
    let dense = Array(repeating: 64, count: 8)
    #expect(decide(dense + [0, 0, 0, 0]) == nil)
    #expect(decide(dense + [0, 0, 0, 0], .low) == 512)
    #expect(decide(dense + [0], .low) == nil)
    #expect(decide(dense + [0], .full) == 512)
  }

  @Test func smallDiskLowersTheSlack() {
    #expect(decide([1, 0], limitBytes: 512 << 20) == 1)
  }

  @Test func compressedRecordsCostNoMoreThanTheirSegment() {
    #expect(decide([900, 0, 0, 0, 0]) == 900)
  }
}
