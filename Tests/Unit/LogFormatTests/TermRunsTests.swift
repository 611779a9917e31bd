import LogFormat
import Testing

@Suite struct TermRunsTests {
  private func run(_ i: Int) -> TermRun { TermRun(firstIndex: LogIndex(i), term: Term(i)) }

  /// `TermRuns` behaves like an array. The test uses small counts because the first element is
  /// stored separately from the rest.
  @Test(arguments: 0...4) func termRunsBehaveLikeArray(_ count: Int) {
    let array = (0..<count).map(run)
    var runs = TermRuns(array)
    #expect(runs.count == count && runs.isEmpty == array.isEmpty)
    #expect(Array(runs) == array && runs.first == array.first && runs.last == array.last)
    #expect(Array(runs.dropFirst()) == Array(array.dropFirst()))
    runs.append(run(count))
    #expect(Array(runs) == array + [run(count)])
    for i in runs.indices { runs[i].term += 10 }
    #expect(runs.map(\.term) == (0...count).map { Term($0) + 10 })
    #expect(runs != TermRuns(array))
  }
}
