import LogBuffers
import LogFormat
import LogIO
import LogStorage
import SimulatedIO
import Testing

@Suite struct SynchronousDriverTests {
  @Test func runsBothLanesUntilTheRequestIsDurable() throws {
    let fixture = try EngineFixture()
    var driver = SynchronousDriver(directory: fixture.disk, onFailure: .abort)
    // A reset waits for the background lane to preallocate a segment.
    let ticket = try fixture.engine.reset(after: 10, term: 1)
    try driver.run(&fixture.engine, untilDurable: ticket)
    #expect(fixture.engine.durableIndex == 10)
  }

  @Test func failedRequestIsReportedAlthoughTheDurableTicketPassesIt() throws {
    let fixture = try EngineFixture {
      $0.bytesMax = 330 << 10
      $0.compression = .none
    }
    var driver = SynchronousDriver(directory: fixture.disk, onFailure: .reportToEngine)
    let payload = Bytes([UInt8](repeating: 7, count: 20_000))
    let error = #expect(throws: LogError.self) {
      for _ in 0..<20 {
        _ = try fixture.engine.append(payload.span, term: 0)
        let ticket = try fixture.engine.sync()
        try driver.run(&fixture.engine, untilDurable: ticket)
      }
    }
    #expect(error?.code == .quotaExceeded)
  }

  @Test(arguments: [SynchronousDriver.FailurePolicy.abort, .reportToEngine])
  func failedJobFollowsThePolicy(policy: SynchronousDriver.FailurePolicy) throws {
    let fixture = try EngineFixture()
    var driver = SynchronousDriver(directory: fixture.disk, onFailure: policy)
    try fixture.disk.remove(VoteFile.names[0])
    let ticket = try fixture.engine.save(HardState(term: 1, vote: 1))
    let error = #expect(throws: LogError.self) {
      try driver.run(&fixture.engine, untilDurable: ticket)
    }
    #expect(error?.code == (policy == .abort ? .storage : .poisoned))
  }
}
