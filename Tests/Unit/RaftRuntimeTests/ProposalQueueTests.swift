import CoreMetrics
import LogBuffers
import LogFormat
import Raft
import RaftNode
import RaftRuntime
import Synchronization
import Testing

@Suite struct ProposalQueueTests {
  private let queue = ProposalQueue(ProposalMetrics(1, NOOPMetricsHandler.instance))
  private let outcomes = OutcomeRecorder()

  private func add(_ name: String, count: Int = 1, bytes: Int = 1, fence: Term? = nil) -> Bool {
    let payloads = (0..<count).map { _ in Bytes([UInt8](repeating: 0, count: bytes)) }
    return queue.add(
      ProposalQueue.Item(payloads: payloads, options: ProposalOptions(fence: fence)) { [outcomes] in
        outcomes.add(name, $0)
      })
  }

  private func next() -> ProposalQueue.ProposalBatch? {
    if case .batch(let batch) = queue.dequeue() { batch } else { nil }
  }

  @Test func limitCountsTheOverheadOfSmallProposals() {
    let payloads: [Bytes] = [[1]]
    for _ in 0..<250_000 { _ = queue.add(ProposalQueue.Item(payloads: payloads) { _ in }) }
    #expect((100_000..<250_000).contains(queue.count))
  }

  @Test func eachProposalReceivesItsOwnPosition() {
    #expect(add("a", count: 2) && !add("b") && !add("c", count: 3), "expected only one wake-up")
    queue.rearm()
    #expect(add("d", fence: 7), "expected another wake-up after rearming")
    let batch = next()
    #expect(batch?.payloads.count == 6 && batch?.options.fence == nil)
    batch?.resolve(.done(LogPosition(term: 3, index: 16)))
    #expect(outcomes.all == ["a 12", "b 13", "c 16"])
    #expect(next()?.options.fence == 7 && next() == nil)
  }

  @Test func batchSizeIsLimited() {
    for i in 0..<5 { _ = add("\(i)", bytes: 400_000) }
    var sizes: [Int] = []
    while let batch = next() { sizes.append(batch.payloads.count) }
    #expect(sizes == [2, 2, 1])
  }

  /// A batch with fewer than `countMin` proposals is held back, unless it is full or the next
  /// proposal has a different fence.
  @Test func batchIsHeldOnlyWhileItCanGrow() {
    func isHeld() -> Bool {
      if case .accumulating = queue.dequeue(countMin: .max) { true } else { false }
    }
    for name in ["a", "b"] { #expect(add(name) == (name == "a") && isHeld()) }
    _ = add("c", fence: 7)
    _ = add("d")
    #expect(!isHeld(), "a different fence ends the batch")
    #expect(next()?.options.fence == 7)
    for i in 0..<3 { _ = add("\(i)", bytes: 400_000) }
    #expect(!isHeld(), "the batch is full")
  }

  /// `add` does not request a wake-up of the event loop for each proposal. It requests one when the
  /// number of queued proposals reaches the threshold, or when a different fence ends the batch.
  @Test func wakeUpIsDeferredUntilThreshold() {
    queue.rearm(threshold: 3)
    #expect(!add("a") && !add("b") && add("c") && !add("d"))
    queue.rearm(threshold: .max)
    #expect(!add("e") && add("f", fence: 7), "a different fence ends the batch")
  }

  /// The queue rejects new proposals once it is full, as measured in bytes. This bounds memory use
  /// if a caller keeps proposing without waiting for results.
  @Test func proposalsOverByteLimitAreRejected() {
    for i in 0..<100 { _ = add("\(i)", bytes: 1 << 20) }
    #expect(
      (30...40).contains(outcomes.all.count) && outcomes.all.allSatisfy { $0.hasSuffix("rejected") }
    )
  }

  @Test func shutdownRejectsQueuedAndLaterProposals() {
    _ = add("early")
    queue.shutdown()
    #expect(!add("late") && next() == nil)
    #expect(outcomes.all == ["early rejected", "late rejected"])
  }

  /// A rejection states why the node halted, because retrying on another node helps after a disk
  /// failure but not after a software bug.
  @Test func rejectionAfterShutdownIncludesHaltReason() {
    queue.shutdown(.storage("no such device"))
    let item = ProposalQueue.Item(payloads: [Bytes("late")]) { [outcomes] in
      outcomes.add("\($0)", $0)
    }
    let needsWakeUp = queue.add(item)
    #expect(!needsWakeUp)
    #expect(outcomes.all.count == 1 && outcomes.all[0].contains("no such device"))
  }
}

/// Records proposal outcomes in completion order.
private final class OutcomeRecorder: Sendable {
  private let list = Mutex<[String]>([])
  var all: [String] { list.withLock { $0 } }

  func add(_ name: String, _ outcome: RequestOutcome) {
    let text =
      switch outcome {
      case .done(let position): "\(position.index)"
      case .rejected: "rejected"
      case .unknown: "unknown"
      }
    list.withLock { $0.append("\(name) \(text)") }
  }
}
