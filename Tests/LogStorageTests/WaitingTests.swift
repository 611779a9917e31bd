// Who waits for the log, which requests failed, and how far it was cut back: the bookkeeping.

import LogFormat
import LogStorage
import TestSupport
import Testing

@Suite struct WaitQueueTests {
  @Test func theLowestGoalComesFirstAndThenWhoCameFirst() {
    var line = WaitQueue<Int, String>()
    for (i, (goal, name)) in [(5, "a"), (3, "b"), (5, "c"), (1, "d"), (3, "e")].enumerated() {
      line.add(name, for: goal, id: UInt64(i))
    }
    #expect(line.count == 5)
    #expect(line.waiters == ["d", "b", "e", "a", "c"])
    #expect(line.remove(1, target: 3) == "b")
    #expect(line.remove(1, target: 3) == nil)
    #expect(line.remove(0, target: 3) == nil)
    #expect(line.firstTarget == 1)
    #expect(line.removeFirst() == "d")
    #expect(line.firstTarget == 3)
    let taken = line.removeAll { $0 == 5 ? $0 * 2 : nil }
    #expect(taken.map(\.waiter) == ["a", "c"])
    #expect(taken.map(\.result) == [10, 10])
    #expect(line.waiters == ["e"])
    #expect(line.removeFirst() == "e")
    #expect(line.isEmpty && line.firstTarget == nil)
  }

  /// Taken out from the front, from the middle and in between, a line is what a sorted array is.
  @Test func aLineIsWhatASortedArrayIs() {
    var line = WaitQueue<Int, UInt64>()
    var model: [(goal: Int, number: UInt64)] = []
    var random = SeededGenerator(seed: 7)
    for number in UInt64(0)..<20_000 {
      switch random.next() % 5 {
      case 0 where !model.isEmpty:
        #expect(line.firstTarget == model[0].goal)
        #expect(line.removeFirst() == model.removeFirst().number)
      case 1 where !model.isEmpty:
        let out = model.remove(at: Int(random.next() % UInt64(model.count)))
        #expect(line.remove(out.number, target: out.goal) == out.number)
      default:
        let goal = Int(number) + Int(random.next() % 50)
        line.add(number, for: goal, id: number)
        model.insert((goal, number), at: model.firstIndex { $0.goal > goal } ?? model.count)
      }
      #expect(line.count == model.count)
    }
    #expect(line.waiters == model.map(\.number))
  }
}

@Suite struct CancelledWaitTests {
  /// One who waits at the front must not make a line keep all who came and went behind.
  @Test func thoseWhoWaitNoMoreAreNotKept() {
    final class Visitor {}
    var line = WaitQueue<Int, Visitor>()
    line.add(Visitor(), for: 1, id: 0)
    for number in UInt64(1)...20_000 {
      line.add(Visitor(), for: 2, id: number)
      #expect(line.remove(number, target: 2) != nil)
      #expect(line.count == 1)
      #expect(line.slotCount <= 2 * line.count + 512)
    }
  }
}

@Suite struct FailedTicketsTests {
  private let full = LogError(.diskFull, "full")
  private let poisoned = LogError(.poisoned, "poisoned")

  @Test func whatSomebodyWasToldStays() {
    var failed = FailedTickets()
    failed.add([10...12, 20...21], full)
    failed.add([5...30], poisoned)
    let codes = (4...31).map { failed.error(for: Ticket($0))?.code }
    let expected = (4...31).map { ticket -> LogError.Code? in
      switch ticket {
      case 10...12, 20...21: .diskFull
      case 5...30: .poisoned
      default: nil
      }
    }
    #expect(codes == expected)
    #expect(failed.hasNewFailures)
  }

  @Test func neighboursAreOne() {
    var failed = FailedTickets()
    for ticket in Ticket(1)...100_000 { failed.add([ticket...ticket], full) }
    #expect(failed.count == 1)
    #expect(failed.error(for: 100_000)?.code == .diskFull)
    #expect(failed.error(for: 100_001) == nil)
  }

  /// However many failed, what is kept is bounded; of what was forgotten nobody is told that it was
  /// done.
  @Test func whatIsForgottenIsNotSaidToBeDone() {
    var failed = FailedTickets()
    for ticket in stride(from: Ticket(2), through: 100_000, by: 2) {
      failed.add([ticket...ticket], full)
      #expect(failed.count <= FailedTickets.rangesMax)
    }
    #expect(failed.error(for: 2)?.code == .diskFull)
    #expect(failed.error(for: 99_998)?.message == "full")
    #expect(failed.error(for: 99_999) == nil)
    #expect(failed.error(for: 100_001) == nil)
  }
}

@Suite struct TruncationHistoryTests {
  /// Asked from any point, the lowest index is the lowest since, or a little lower.
  @Test func theLowestIsNeverTooHigh() {
    let history = TruncationHistory()
    var all: [LogIndex] = []
    var random = SeededGenerator(seed: 3)
    for i in 0..<500 {
      // Rising on the whole, so that many stay in force.
      let index = LogIndex(i * 10) + random.next() % 100
      history.record(after: index)
      all.append(index)
      #expect(history.count == all.count)
      for known in [0, all.count / 2, all.count - 1] {
        let lowest = all[known...].min()!
        #expect(history.lowest(since: known).map { $0.lastIndex <= lowest } == true)
      }
      let exact = history.lowest(since: all.count - 1)
      #expect(exact?.lastIndex == index)
      #expect(exact?.count == all.count)
      #expect(history.lowest(since: all.count) == nil)
    }
  }
}
