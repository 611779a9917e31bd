import LogFormat
import LogStorage
import TestSupport
import Testing

@Suite struct WaitQueueTests {
  @Test func waitersAreOrderedByTargetThenArrival() {
    var queue = WaitQueue<Int, String>()
    for (i, (target, name)) in [(5, "a"), (3, "b"), (5, "c"), (1, "d"), (3, "e")].enumerated() {
      queue.add(name, for: target, id: UInt64(i))
    }
    #expect(queue.count == 5)
    #expect(queue.waiters == ["d", "b", "e", "a", "c"])
    #expect(queue.remove(1, target: 3) == "b")
    #expect(queue.remove(1, target: 3) == nil)
    #expect(queue.remove(0, target: 3) == nil)
    #expect(queue.firstTarget == 1)
    #expect(queue.removeFirst() == "d")
    #expect(queue.firstTarget == 3)
    let removed = queue.removeAll { $0 == 5 ? $0 * 2 : nil }
    #expect(removed.map(\.waiter) == ["a", "c"])
    #expect(removed.map(\.result) == [10, 10])
    #expect(queue.waiters == ["e"])
    #expect(queue.removeFirst() == "e")
    #expect(queue.isEmpty && queue.firstTarget == nil)
  }

  @Test func queueMatchesSortedArrayModel() {
    var queue = WaitQueue<Int, UInt64>()
    var model: [(target: Int, id: UInt64)] = []
    var random = SeededGenerator(seed: 7)
    for id in UInt64(0)..<20_000 {
      switch random.next() % 5 {
      case 0 where !model.isEmpty:
        #expect(queue.firstTarget == model[0].target)
        #expect(queue.removeFirst() == model.removeFirst().id)
      case 1 where !model.isEmpty:
        let victim = model.remove(at: Int(random.next() % UInt64(model.count)))
        #expect(queue.remove(victim.id, target: victim.target) == victim.id)
      default:
        let target = Int(id) + Int(random.next() % 50)
        queue.add(id, for: target, id: id)
        model.insert((target, id), at: model.firstIndex { $0.target > target } ?? model.count)
      }
      #expect(queue.count == model.count)
    }
    #expect(queue.waiters == model.map(\.id))
  }
}

@Suite struct CancelledWaitTests {
  /// The queue reclaims the storage of cancelled waiters, even while an older waiter remains at the
  /// front of the queue.
  @Test func slotsOfCancelledWaitersAreReclaimed() {
    final class Waiter {}
    var queue = WaitQueue<Int, Waiter>()
    queue.add(Waiter(), for: 1, id: 0)
    for id in UInt64(1)...20_000 {
      queue.add(Waiter(), for: 2, id: id)
      #expect(queue.remove(id, target: 2) != nil)
      #expect(queue.count == 1)
      #expect(queue.slotCount <= 2 * queue.count + 512)
    }
  }
}

@Suite struct FailedTicketsTests {
  private let full = LogError(.diskFull, "full")
  private let poisoned = LogError(.poisoned, "poisoned")

  @Test func laterFailureDoesNotOverwriteRecordedError() {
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

  @Test func adjacentRangesAreMerged() {
    var failed = FailedTickets()
    for ticket in Ticket(1)...100_000 { failed.add([ticket...ticket], full) }
    #expect(failed.count == 1)
    #expect(failed.error(for: 100_000)?.code == .diskFull)
    #expect(failed.error(for: 100_001) == nil)
  }

  /// A failed ticket still reports an error after it has been evicted from the bounded history.
  @Test func evictedFailureIsNotReportedAsSuccess() {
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
  @Test func reportedIndexIsTheLowestTruncationSinceTheMark() {
    let history = TruncationHistory()
    var (all, marks) = ([LogIndex](), [TruncationHistory.Mark]())
    var random = SeededGenerator(seed: 3)
    for i in 0..<500 {
      // Use mostly increasing indices, so that few truncations supersede earlier ones.
      all.append(LogIndex(i * 10) + random.next() % 100)
      marks.append(history.mark)
      history.record(after: all[i])
      #expect(history.count == all.count)
      for known in [0, all.count / 2, i] {
        var mark = marks[known]
        #expect(history.advance(&mark) == all[known...].min())
        #expect(history.advance(&mark) == nil && mark.count == all.count)
      }
    }
  }
}
