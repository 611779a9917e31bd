import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage
import SystemPackage
import TestSupport
import Testing

/// Runs the first pattern of the write-ahead log guide, which is quoted at the end of this file.
@Suite(.timeLimit(.minutes(5))) struct GuidePatternTests {
  @Test func patternIsQuotedFromTheGuide() throws {
    let folder = FilePath(#filePath).removingLastComponent().string
    let source = try TextFile.text(of: "GuidePatternTests.swift", in: folder)
    let quotation = try #require(source.split(separator: "// MARK: Quotation\n").last)
    let guide = try TextFile.text(of: "WriteAheadLog.md", in: "\(folder)/../../../Docs/Guides")
    #expect(quotation.contains("actor Bank") && guide.contains(quotation))
  }

  @Test func stateSurvivesConcurrentAndCancelledWritersAndRestarts() async throws {
    var disk = SharedDisk()
    // The result of applying the entries in log order, without the bank or its snapshots.
    var expected = Account()
    for round in 1...8 {
      let base = try SegmentedLog.open(disk, options: .tiny, seed: UInt64(round))
      let log = TypedLog(base, codec: .json(Payment.self))
      let bank = try await Bank(log)
      #expect(try await bank.current() == expected)
      let start = log.bounds.lastIndex

      try await withThrowingDiscardingTaskGroup { group in
        for writer in 0..<32 {
          group.addTask { try await Self.write(to: bank, writer: writer, round: round) }
        }
      }
      // Cancelled appends may still be queued.
      try await base.sync()
      for try await entry in log.entries(from: .after(start)) { expected.apply(entry.value) }
      #expect(log.bounds.lastIndex >= start + 32 * 4 && expected.balance > 0)
      #expect(try await bank.current() == expected)

      if round.isMultiple(of: 2) { try await base.close() }
      let survived = disk.withDisk { $0.state.synced }
      disk = SharedDisk()
      disk.withDisk { $0.state = survived }
    }
  }

  @Test(arguments: [true, false]) func repairRefusesAGapAfterTheSnapshot(isReadable: Bool)
    async throws
  {
    let disk = SharedDisk()
    let log = try SegmentedLog.open(disk, options: .tiny, seed: 1)
    let bank = try await Bank(TypedLog(log, codec: .json(Payment.self)))
    for amount in 1...40 {
      try await bank.record(Payment(amount: amount))
      if amount == 1 { try await bank.saveSnapshot() }
    }
    try await log.close()
    let names = try disk.list().map(\.name).sorted()
    let segments = names.filter { SegmentName($0) != nil }
    for name in segments.dropLast() + names.filter({ $0.hasPrefix("MANIFEST") }) {
      try disk.remove(name)
    }
    let snapshot = try #require(names.first { SnapshotName($0) != nil })
    if !isReadable { disk.withDisk { $0.faults = [.unopenable(file: snapshot, errno: 13)] } }
    var random = SeededGenerator(seed: 1)
    let error = #expect(throws: LogError.self) {
      try RepairPlan.make(
        for: Diagnosis(.collect(disk, depth: .full)), in: disk, accepting: [], keep: .before,
        using: &random)
    }
    #expect(error?.description.contains(isReadable ? "after its snapshot" : snapshot) == true)
  }

  @Test func rebuiltManifestRecordsThatTheLogHasASnapshot() async throws {
    let disk = SharedDisk()
    let log = try SegmentedLog.open(disk, options: .tiny, seed: 1)
    let bank = try await Bank(TypedLog(log, codec: .json(Payment.self)))
    try await bank.record(Payment(amount: 1))
    try await bank.saveSnapshot()
    try await log.close()
    for name in ManifestHeader.names { try disk.remove(name) }
    var random = SeededGenerator(seed: 1)
    let plan = try RepairPlan.make(
      for: Diagnosis(.collect(disk, depth: .full)), in: disk, accepting: [Loss(first: 2)],
      acceptsStale: true, keep: .before, using: &random)
    var executor = DiskExecutor(directory: disk)
    _ = executor.execute(plan.steps)
    #expect(try LogView(StableScan(disk))?.state.hasSavedSnapshot == true)
  }

  /// Records six payments, and cancels two of them. One writer also saves a snapshot.
  private static func write(to bank: Bank, writer: Int, round: Int) async throws {
    var random = SeededGenerator(seed: UInt64(round * 32 + writer))
    for step in 0..<6 {
      // Half of the withdrawals are large enough for their order to decide whether they succeed.
      let amount = Int.random(in: step.isMultiple(of: 2) ? 1...100 : -400...0, using: &random)
      let task = Task {
        try await bank.record(Payment(amount: amount))
        _ = try await bank.current()
      }
      if (writer + step).isMultiple(of: 3) {
        await Task.yield()
        task.cancel()
        _ = await task.result
      } else {
        try await task.value
      }
      if writer == 0, step == 3 { try await bank.saveSnapshot() }
    }
    try await bank.record(Payment(amount: 1))
  }
}

// MARK: Quotation

struct Payment: Codable { var amount: Int }
struct Account: Codable, Equatable {
  var balance = 0
  mutating func apply(_ payment: Payment) {
    if balance + payment.amount >= 0 { balance += payment.amount }  // Declines an overdraft.
  }
}

actor Bank {
  private let log: TypedLog<Payment>
  private var account: Account
  private var applied: LogIndex

  init(_ log: TypedLog<Payment>) async throws {
    self.log = log
    account = try await log.loadSnapshot(as: Account.self) ?? Account()
    applied = log.snapshotIndex ?? 0
  }

  func record(_ payment: Payment) async throws { try await log.append(payment) }

  func current() async throws -> Account {
    for try await entry in log.entries(from: .after(applied)) where entry.index > applied {
      account.apply(entry.value)
      applied = entry.index
    }
    return account
  }

  func saveSnapshot() async throws {
    _ = try await current()
    try await log.saveSnapshot(account, through: applied)
  }
}
