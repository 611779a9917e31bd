// ProposalQueueTests: proposals that gather, and what each of those who made them is told.

import CoreMetrics
import LogBuffers
import LogFormat
import Raft
import RaftRuntime
import Synchronization
import Testing

@Suite struct ProposalQueueTests {
  private let intake = ProposalQueue(ProposalCounts(1, NOOPMetricsHandler.instance))
  private let answers = Answers()

  private func add(_ name: String, count: Int = 1, bytes: Int = 1, fence: Term? = nil) -> Bool {
    let payloads = (0..<count).map { _ in Bytes([UInt8](repeating: 0, count: bytes)) }
    return intake.add(
      ProposalQueue.Item(payloads: payloads, fence: fence) { [answers] in answers.add(name, $0) })
  }

  private func next() -> ProposalQueue.ProposalBatch? {
    if case .group(let group) = intake.next() { group } else { nil }
  }

  @Test func everybodyLearnsTheirOwnPlace() {
    #expect(add("a", count: 2) && !add("b") && !add("c", count: 3), "the loop is called once")
    intake.isHeard()
    #expect(add("d", fence: 7), "and again once it has looked")
    let group = next()
    #expect(group?.payloads.count == 6 && group?.fence == nil)
    group?.resolve(.done(LogPosition(term: 3, index: 16)))
    #expect(answers.all == ["a 12", "b 13", "c 16"])
    #expect(next()?.fence == 7 && next() == nil)
  }

  @Test func aGroupHasAnEnd() {
    for i in 0..<5 { _ = add("\(i)", bytes: 400_000) }
    var sizes: [Int] = []
    while let group = next() { sizes.append(group.payloads.count) }
    #expect(sizes == [2, 2, 1])
  }

  /// While others are under way a group stays as long as it can grow.
  @Test func whatComesMeanwhileGathers() {
    func stays() -> Bool {
      if case .gathering = intake.next(least: .max) { true } else { false }
    }
    for name in ["a", "b"] { #expect(add(name) == (name == "a") && stays()) }
    _ = add("c", fence: 7)
    _ = add("d")
    #expect(!stays(), "what comes behind these goes another way")
    #expect(next()?.fence == 7)
    for i in 0..<3 { _ = add("\(i)", bytes: 400_000) }
    #expect(!stays(), "no more fits")
  }

  /// The loop is called when there is something for it to do, and not for each of those it waits for.
  @Test func theLoopIsCalledForSoMany() {
    intake.isHeard(callAt: 3)
    #expect(!add("a") && !add("b") && add("c") && !add("d"))
    intake.isHeard(callAt: .max)
    #expect(!add("e") && add("f", fence: 7), "what comes behind these goes another way")
  }

  /// Whoever does not wait for answers fills no more memory than that.
  @Test func whatWaitsIsLimited() {
    for i in 0..<100 { _ = add("\(i)", bytes: 1 << 20) }
    #expect(
      (30...40).contains(answers.all.count) && answers.all.allSatisfy { $0.hasSuffix("refused") })
  }

  @Test func nothingWaitsForAnEnd() {
    _ = add("early")
    intake.end()
    #expect(!add("late") && next() == nil)
    #expect(answers.all == ["early refused", "late refused"])
  }

  /// Clients may ask another node where a disk has failed, and not where a program is broken.
  @Test func whoComesLateIsToldWhy() {
    intake.end(.storage("no such device"))
    let item = ProposalQueue.Item(payloads: [Bytes("late")]) { [answers] in answers.add("\($0)", $0)
    }
    let isNews = intake.add(item)
    #expect(!isNews)
    #expect(answers.all.count == 1 && answers.all[0].contains("no such device"))
  }
}

/// What was told, in order.
private final class Answers: Sendable {
  private let list = Mutex<[String]>([])
  var all: [String] { list.withLock { $0 } }

  func add(_ name: String, _ outcome: RequestOutcome) {
    let text =
      switch outcome {
      case .done(let position): "\(position.index)"
      case .rejected: "refused"
      case .unknown: "unknown"
      }
    list.withLock { $0.append("\(name) \(text)") }
  }
}
