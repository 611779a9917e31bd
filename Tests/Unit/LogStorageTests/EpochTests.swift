import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import TestSupport
import Testing

/// Tests that the epochs of standalone logs tell a continuation from a fork.
@Suite struct EpochTests {
  /// What another process sees in a directory. Each payload is unique.
  private struct Observation {
    let epochs: EpochHistory
    var payloads: [Bytes] = []

    init(_ disk: SimulatedDisk) throws {
      let evidence = try DirectoryEvidence.collect(disk)
      epochs = evidence.epochs
      var read: [Bytes] = []
      try #require(LogView(Diagnosis(evidence), in: disk)).replay {
        read += $0.map(\.payload)
        return true
      }
      payloads = read
    }
  }

  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func commonEpochsEndWhereTheEntriesDiffer(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var logs = [try EngineFixture()]
    var observations: [Observation] = []
    for step in 1...120 {
      let i = random.below(logs.count)
      let (log, seed) = (logs[i], 10 * UInt64(step))
      switch random.below(16) {
      case 0: logs.append(try EngineFixture(on: log.disk.afterProcessCrash(), seed: seed))
      case 1: logs[i] = try EngineFixture(on: log.disk.afterPowerLoss(), seed: seed)
      case 2:
        _ = try log.engine.close()
        try log.runUntilIdle()
        logs[i] = try EngineFixture(on: log.disk, seed: seed)
      case 3, 4:
        let last = log.engine.lastIndex
        _ = try log.engine.truncate(after: last - min(last, LogIndex(random.below(8))))
      default: for n in 0...random.below(3) { _ = try log.append("\(step).\(n)") }
      }
      try logs[i].runUntilIdle()
      observations.append(try Observation(logs[i].disk))
      #expect(observations.last?.epochs == logs[i].engine.epochs)
    }
    for a in observations {
      for b in observations {
        let same = zip(a.payloads, b.payloads).prefix { $0 == $1 }.count
        let common = Int(clamping: a.epochs.lastCommonIndex(with: b.epochs) ?? 0)
        try #require(same == min(common, a.payloads.count, b.payloads.count))
      }
    }
  }

  @Test func historyKeepsOnlyRecentEpochs() {
    var (old, new) = (EpochHistory(), EpochHistory())
    for i in 1...100 as ClosedRange<UInt64> {
      new.begin(i, at: 10 * i)
      if i == 30 { old = new }
    }
    #expect(new.epochs.count == EpochHistory.countMax && new.lastCommonIndex(with: old) == nil)
    #expect(new.lastCommonIndex(with: new.prefix(through: 505)) == 509)
  }
}
