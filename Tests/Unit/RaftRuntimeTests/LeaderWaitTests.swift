import CoreMetrics
import LogBuffers
import LogFormat
import Raft
import RaftRuntime
import Synchronization
import Testing

@Suite final class LeaderWaitTests {
  private final class Outcomes: Sendable {
    let byPayload = Mutex<[String: RequestOutcome]>([:])
  }

  private let queue = ProposalQueue(ProposalMetrics(1, NOOPMetricsHandler.instance))
  private lazy var wait = LeaderWait(queue, timeout: .seconds(10))
  private let outcomes = Outcomes()
  private let noLeader = RequestOutcome.rejected(.notLeader(hint: nil))

  private var completed: [String: RequestOutcome] { outcomes.byPayload.withLock { $0 } }

  private func submit(_ text: String) {
    _ = queue.add(
      ProposalQueue.Item(payloads: [Bytes(text)]) { [outcomes] outcome in
        outcomes.byPayload.withLock { $0[text] = outcome }
      })
  }

  private func nextBatch() -> ProposalQueue.ProposalBatch? {
    if case .batch(let batch) = queue.dequeue() { batch } else { nil }
  }

  private func propose(_ text: String) throws -> ProposalQueue.ProposalBatch {
    submit(text)
    return try #require(nextBatch())
  }

  private func retries(_ batch: ProposalQueue.ProposalBatch, _ outcome: RequestOutcome) -> Bool {
    wait.requeueIfRetryable(batch, after: outcome)
  }

  private func drain() -> [String] { AnyIterator(nextBatch).flatMap { $0.payloads.map(\.text) } }

  @Test func rejectedBatchesAreRetriedInSubmissionOrder() throws {
    let (a, b, c) = try (propose("a"), propose("b"), propose("c"))
    submit("d")
    for batch in [b, a, c] { #expect(retries(batch, noLeader)) }
    wait.poll(at: .zero, hasBatchesInFlight: false)
    #expect(!wait.isPaused && completed.isEmpty)
    #expect(drain() == ["a", "b", "c", "d"])
  }

  @Test(arguments: [RequestOutcome.unknown, .done(LogPosition(term: 1, index: 5))])
  func overtakenBatchIsNotRetried(_ laterOutcome: RequestOutcome) throws {
    let (a, b) = try (propose("a"), propose("b"))
    submit("c")
    #expect(retries(a, noLeader))
    wait.poll(at: .zero, hasBatchesInFlight: true)
    #expect(wait.isPaused)
    #expect(!retries(b, laterOutcome))
    wait.poll(at: .zero, hasBatchesInFlight: false)
    #expect(completed == ["a": noLeader])
    #expect(drain() == ["c"])
  }

  @Test func eachRequestHasItsOwnDeadline() throws {
    #expect(retries(try propose("a"), noLeader))
    submit("b")
    wait.poll(at: .zero, hasBatchesInFlight: true)
    submit("c")
    wait.poll(at: .seconds(9), hasBatchesInFlight: true)
    #expect(completed.isEmpty)
    wait.poll(at: .seconds(10), hasBatchesInFlight: true)
    #expect(completed == ["a": noLeader, "b": noLeader])
    wait.poll(at: .seconds(19), hasBatchesInFlight: true)
    #expect(completed["c"] == noLeader && queue.count == 0)
  }

  @Test(arguments: [RejectionReason.fenced(current: 2), .noSpace, .halted(.closed)])
  func otherRejectionsAreNotRetried(_ reason: RejectionReason) throws {
    let batch = try propose("a")
    #expect(!retries(batch, .rejected(reason)) && !wait.isPaused)
  }
}
