import RaftLog
import Testing

struct PipelineStageTests {
  @Test(arguments: [false, true], [0, 50, 99, 100])
  func valuesAreProcessedInOrderUntilTheFirstError(usesThread: Bool, failing: Int) {
    var seen: [Int] = []
    let stage = PipelineStage<Int>(usesThread: usesThread) {
      if $0 == failing { throw CancellationError() }
      seen.append($0)
    }
    let result: Void? = try? {
      for value in 0..<100 { try stage.send(value, bytes: 300_000) }
      try stage.finish()
    }()
    stage.wait()
    #expect(seen == Array(0..<failing))
    #expect((result != nil) == (failing == 100))
  }
}
