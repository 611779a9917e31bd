import LogBuffers
import LogFormat
import LogStorage
import RaftRuntime
import Synchronization
import Testing

@Suite struct ApplierTests {
  /// A state machine that sums positive integer payloads.
  ///
  /// A payload of zero adds 1 and then throws, which leaves the state partially updated.
  private struct Sum: StateMachine, Codable {
    var value = 0

    mutating func apply(_ number: Int, context: CommandContext) throws -> Int {
      value += max(number, 1)
      if number == 0 { throw CancellationError() }
      return value
    }
  }

  private let applier = Applier(InMemoryReplica(Sum(), codec: .json))
  private let results = ResultRecorder()

  private func batch(_ first: LogIndex, _ numbers: [Int]) throws -> StoredBatch {
    var builder = BatchBuilder(group: UID(high: 1, low: 1), firstIndex: first)
    for number in numbers {
      let payload = Bytes("\(number)")
      builder.append(payload.span, kind: .data, term: 1)
    }
    let batch = try Batch(builder.finish(.none).body)
    return StoredBatch(batch, batch.header.indices)
  }

  private func awaitOutput(_ index: LogIndex, since time: Duration = .zero) {
    unsafe applier.register([makeWaiter(index)], since: time)
  }

  private func makeWaiter(_ index: LogIndex) -> AnyProposalWaiter {
    let proposer = ProposalWaiter<Int> { [results] in
      results.add((try? $0.get()).map { "\(index): \($0)" } ?? "\(index): unknown")
    }
    proposer.index = index
    return proposer
  }

  private func read(at index: LogIndex, since time: Duration = .zero) {
    let reader = ReadWaiter<Sum> { [results] in
      results.add((try? $0.get()).map { "read \($0.value)" } ?? "not read")
    }
    unsafe applier.read([reader], at: index, since: time)
  }

  @Test func waitersCompleteWhenTheirIndexIsApplied() throws {
    awaitOutput(2)
    read(at: 3)
    #expect(try applier.apply([try batch(1, [1, 2])]).index == 2)
    #expect(results.all == ["2: 3"])
    // Entries 1 and 2 are delivered again and must not be reapplied.
    #expect(try applier.apply([try batch(1, [1, 2, 3])]).index == 3)
    awaitOutput(3)
    #expect(results.all == ["2: 3", "read 6", "3: unknown"])
  }

  @Test func partOfABatchEndsAtTheTimeOfItsLastEntry() throws {
    var builder = BatchBuilder(group: UID(high: 1, low: 1), firstIndex: 1)
    for index: LogIndex in 1...3 {
      builder.append(
        Entry(index: index, term: 1, time: LogTime(milliseconds: index), payload: Bytes("1")))
    }
    _ = try applier.apply([StoredBatch(Batch(builder.finish(.none).body), 1...2)])
    #expect(applier.appliedTime?.milliseconds == 2)
  }

  @Test func batchEndsWhenItsTimeIsUpAndReadsAreServedInBetween() throws {
    let batches = [try batch(1, [1, 2]), try batch(3, [4, 8])]
    read(at: 3)
    for index in 1...4 as ClosedRange<LogIndex> {
      #expect(try applier.apply(batches) { true }.index == index)
    }
    read(at: 4)
    #expect(results.all == ["read 7", "read 15"])
  }

  @Test(arguments: [[], [1], [2], [3]] as [[UInt8]])
  func logOfAnEarlierFormatIsRefused(firstPayload: [UInt8]) throws {
    var builder = BatchBuilder(group: UID(high: 1, low: 1), firstIndex: 1)
    let payload = Bytes(firstPayload)
    builder.append(payload.span, kind: .noop, term: 1)
    let stored = StoredBatch(try Batch(builder.finish(.none).body), 1...1)
    let error = #expect(throws: StateError.self) { try applier.apply([stored]) }
    #expect(error?.description.contains("format") == true)
  }

  /// A waiter for an entry that is already applied fails, because the output is no longer
  /// available. Other waiters registered in the same call are unaffected.
  @Test func lateWaiterFailsWithoutAffectingItsBatch() throws {
    _ = try applier.apply([try batch(1, [1])])
    unsafe applier.register([makeWaiter(2), makeWaiter(1), makeWaiter(4)], since: .zero)
    #expect(results.all == ["1: unknown"])
    _ = try applier.apply([try batch(2, [1, 1, 1])])
    #expect(results.all == ["1: unknown", "2: 2", "4: 4"])
  }

  /// Once `apply` has thrown, the state may be partially updated, so all later reads, captures and
  /// applies fail.
  @Test func failedStateMachineIsNeverUsedAgain() throws {
    awaitOutput(2)
    #expect(throws: StateError.self) { try applier.apply([try batch(1, [5, 0])]) }
    read(at: 1)
    #expect(throws: (any Error).self) { _ = try applier.capture() }
    #expect(throws: (any Error).self) { try applier.apply([try batch(2, [1])]) }
    applier.shutdown()
    #expect(results.all == ["2: unknown", "not read"])
  }

  /// `expireWaiters` fails the requests that have been waiting for a missing entry since the given
  /// time or earlier. Without expiry, a request on a removed member could wait forever for an entry
  /// that the member will never receive.
  @Test func waitersForMissingEntriesExpire() {
    awaitOutput(9, since: .seconds(1))
    read(at: 9, since: .seconds(2))
    applier.expireWaiters(after: 0, since: .zero)
    #expect(results.all.isEmpty)
    applier.expireWaiters(after: 0, since: .seconds(1))
    #expect(results.all == ["9: unknown"])
    applier.expireWaiters(after: 0, since: .seconds(2))
    #expect(results.all == ["9: unknown", "not read"])
  }
}

private final class ResultRecorder: Sendable {
  private let list = Mutex<[String]>([])
  var all: [String] { list.withLock { $0 } }
  func add(_ text: String) { list.withLock { $0.append(text) } }
}
