import LogFormat
import RaftSimulation
import Testing

@Suite struct LinearizabilityTests {
  typealias Step = RaftSimulation.Operation<RegisterModel.Input, RegisterModel.Output>
  private let checker = LinearizabilityChecker(RegisterModel())

  private func isLinearizable(_ history: [Step]) -> Bool { checker.violation(in: history) == nil }

  @Test func sequentialHistoryIsLinearizable() {
    #expect(isLinearizable([]))
    #expect(
      isLinearizable([
        Step(.read, from: 0, to: 1, .value(nil)), Step(.write(1), from: 2, to: 3, .written),
        Step(.compareAndSet(1, 2), from: 4, to: 5, .wasSet(true)),
        Step(.compareAndSet(1, 3), from: 6, to: 7, .wasSet(false)),
        Step(.read, from: 8, to: 9, .value(2)),
      ]))
  }

  /// During a write, two reads that overlap may disagree. A read that starts after another read has
  /// returned the new value must also return it.
  @Test func onlyOverlappingOperationsMayBeReordered() {
    let write = Step(.write(1), from: 0, to: 100, .written)
    #expect(
      isLinearizable([
        write, Step(.read, from: 10, to: 60, .value(nil)), Step(.read, from: 20, to: 30, .value(1)),
      ]))
    #expect(
      !isLinearizable([
        write, Step(.read, from: 10, to: 20, .value(1)), Step(.read, from: 30, to: 40, .value(nil)),
      ]), "a later read must not return the older value")
  }

  @Test func staleReadIsDetected() throws {
    let history = [
      Step(.write(1), from: 0, to: 1, .written), Step(.write(2), from: 2, to: 3, .written),
      Step(.read, from: 4, to: 5, .value(1)),
    ]
    let violation = try #require(checker.violation(in: history))
    #expect(violation.stuckAt == 2 && violation.order.count == 2)
  }

  @Test func lostWriteIsDetected() {
    #expect(
      !isLinearizable([
        Step(.write(1), from: 0, to: 1, .written), Step(.read, from: 2, to: 3, .value(nil)),
      ]))
  }

  @Test func writeWithUnknownOutcomeMayApplyLateOrNever() {
    let unknown = Step(.write(7), from: 0)
    let before = Step(.read, from: 5, to: 6, .value(nil))
    let after = Step(.read, from: 50, to: 60, .value(7))
    #expect(isLinearizable([unknown, before, after]))
    #expect(isLinearizable([unknown, before]))
    #expect(isLinearizable([unknown, after]))
    #expect(!isLinearizable([before, after]), "no write explains the value")
    let reverted = Step(.read, from: 70, to: 80, .value(nil))
    #expect(!isLinearizable([unknown, after, reverted]), "an observed write cannot be undone")
  }

  /// Two concurrent operations cannot both succeed in replacing the value 1.
  @Test func nonAtomicCompareAndSetIsDetected() {
    let write = Step(.write(1), from: 0, to: 1, .written)
    let setTo2 = Step(.compareAndSet(1, 2), from: 2, to: 10, .wasSet(true))
    let setTo3 = Step(.compareAndSet(1, 3), from: 3, to: 9, .wasSet(true))
    #expect(!isLinearizable([write, setTo2, setTo3]))
    #expect(
      isLinearizable([write, setTo2, Step(.compareAndSet(2, 3), from: 3, to: 9, .wasSet(true))]))
  }

  @Test func keysAreCheckedIndependently() throws {
    var history: [Step] = []
    for i in 0..<200 as Range<UInt64> {
      history.append(Step(key: "a", .write(i), from: 4 * i, to: 4 * i + 1, .written))
      history.append(Step(key: "b", .read, from: 4 * i, to: 4 * i + 3, .value(nil)))
    }
    #expect(isLinearizable(history))
    history.append(Step(key: "b", .read, from: 900, to: 901, .value(3)))
    #expect(try #require(checker.violation(in: history)).key == "b")
  }

  /// The checker tries a write with an unknown outcome only if nothing else explains a result, so a
  /// valid history is cheap to check. Proving a violation requires trying all such writes, which is
  /// why the invalid history is shorter.
  @Test func manyUnknownOutcomesAreCheckedQuickly() {
    func history(_ unknown: UInt64) -> [Step] {
      (0..<unknown).map { Step(.write($0), from: $0) }
        + (0..<unknown * 5).map {
          Step(.read, from: 100 + 2 * $0, to: 101 + 2 * $0, .value($0 / 5))
        }
    }
    #expect(isLinearizable(history(60)))
    let staleRead = Step(.read, from: 600, to: 601, .value(3))
    #expect(!isLinearizable(history(10) + [staleRead]), "a write cannot apply twice")
  }

  /// Each operation takes effect at one instant within a random interval, so the histories are
  /// linearizable by construction.
  @Test func atomicRegisterHistoriesAreLinearizable() {
    for seed in 1...200 as ClosedRange<UInt64> {
      var random = SplitMix64(seed: seed)
      var state: UInt64?
      var history: [Step] = []
      let model = RegisterModel()
      for moment in 1...60 as ClosedRange<UInt64> {
        let input = randomInput(&random)
        let output = expectedOutput(input, state)
        state = model.state(after: input, on: state, output)!
        let begin = moment * 10 - random.next() % 30 % (moment * 10)
        let isKnown = random.next() % 8 != 0
        history.append(
          isKnown
            ? Step(input, from: begin, to: moment * 10 + random.next() % 30, output)
            : Step(input, from: begin))
      }
      #expect(isLinearizable(history), "seed \(seed)")
    }
  }

  @Test func checkerMatchesBruteForceOnSmallHistories() {
    var validCount = 0
    let seeds = 1...20_000 as ClosedRange<UInt64>
    for seed in seeds {
      var random = SplitMix64(seed: seed)
      var history: [Step] = []
      for _ in 0..<1 + random.next() % 5 {
        let (input, begin) = (randomInput(&random), random.next() % 12)
        let output = expectedOutput(input, random.next() % 3 == 0 ? nil : random.next() % 3)
        history.append(
          random.next() % 6 == 0
            ? Step(input, from: begin)
            : Step(input, from: begin, to: begin + random.next() % 8, output))
      }
      let expected = hasLinearization(history, from: nil)
      if expected { validCount += 1 }
      #expect(isLinearizable(history) == expected, "seed \(seed)")
    }
    // The sample must contain many valid and many invalid histories.
    #expect(validCount > 1000 && validCount < seeds.count - 1000)
  }

  private func randomInput(_ random: inout SplitMix64) -> RegisterModel.Input {
    switch random.next() % 6 {
    case 0: .write(random.next() % 3)
    case 1: .compareAndSet(random.next() % 3, random.next() % 3)
    case 2: .exchange(random.next() % 3)
    case 3: .increment
    default: .read
    }
  }

  private func expectedOutput(_ input: RegisterModel.Input, _ state: UInt64?)
    -> RegisterModel.Output
  {
    switch input {
    case .read: .value(state)
    case .write: .written
    case .compareAndSet(let expected, _): .wasSet(state == expected)
    case .exchange: .value(state)
    case .increment: .value((state ?? 0) + 1)
    }
  }

  /// Searches for a linearization by trying each operation that could come first and recursing on
  /// the rest.
  private func hasLinearization(_ history: [Step], from state: UInt64?) -> Bool {
    if history.allSatisfy({ $0.output == nil }) { return true }
    let earliestEnd = history.filter { $0.output != nil }.map(\.end).min()!
    for (i, step) in history.enumerated() where step.begin <= earliestEnd {
      guard let next = RegisterModel().state(after: step.input, on: state, step.output) else {
        continue
      }
      var rest = history
      rest.remove(at: i)
      if hasLinearization(rest, from: next) { return true }
    }
    return false
  }
}
