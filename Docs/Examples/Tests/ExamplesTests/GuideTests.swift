import Foundation
import Logging
import NIOPosix
import RaftLog
import Testing

/// Runs the snippets of Docs/Guides/Embedding.md that are not part of the three programs.
final class GuideTests: Sendable {
  private let temporary = TemporaryDirectory()
  private var directory: String { temporary.path }
  private var configuration: NodeConfiguration { NodeConfiguration(directory: directory) }

  @Test func logReturnsAppendedEntries() async throws {
    let log = ReplicatedLog(configuration: NodeConfiguration(directory: directory))
    try await log.withRunning {
      let index = try await log.append("first".utf8)
      try await log.append(contentsOf: [Data([1, 2]), Data([3])])
      for try await entry in log.entries(from: .after(index)) { print(Array(entry.payload)) }
    }
  }

  @Test func trimMovesTheFirstIndex() async throws {
    let log = ReplicatedLog(configuration: configuration)
    try await log.withRunning {
      let processed = try await log.append(contentsOf: ["a".utf8, "b".utf8]).lowerBound
      try await log.setRetention(bytes: 10 << 30, age: .seconds(7 * 86_400))
      try await log.trim(before: processed + 1)
      #expect(try await log.bounds.firstIndex == processed + 1)
    }
  }

  @Test func conditionalAppendsIssueEachNumberOnce() async throws {
    let invoices = ReplicatedLog(codec: .json(Int.self), configuration: configuration)

    @Sendable func issueInvoiceNumber() async throws -> Int {
      while true {
        var last = (index: LogIndex(0), number: 0)
        let start = ReadPosition.index(max(try await invoices.bounds.lastIndex, 1))
        for try await entry in invoices.entries(from: start) { last = (entry.index, entry.value) }
        do {
          try await invoices.append(last.number + 1, ifLastIndexIs: last.index)
          return last.number + 1
        } catch {
          // Try again if another writer was first.
          guard error.code == .unexpectedIndex else { throw error }
        }
      }
    }

    let numbers = try await invoices.withRunning {
      async let first = issueInvoiceNumber()
      async let second = issueInvoiceNumber()
      return try await [first, second]
    }
    #expect(numbers.sorted() == [1, 2])
  }

  @Test func inventoryAppliesCommandsAndServesReads() async throws {
    let inventory = ReplicatedStateMachine(Inventory(), codec: .json, configuration: configuration)
    try await inventory.withRunning {
      try await inventory.perform(.restock(count: 10))
      let output = try await inventory.perform(.reserve(until: .now + 60))
      if case .reserved(let id) = output { print("reservation", id) }
    }

    let restarted = ReplicatedStateMachine(Inventory(), codec: .json, configuration: configuration)
    try await restarted.withRunning { try await checkReads(restarted) }
  }

  private func checkReads(_ inventory: ReplicatedStateMachine<Inventory>) async throws {
    let available = try await inventory.read { $0.available }
    let possiblyStale = try await inventory.read(consistency: .local) { $0.available }
    let deadlines = try await inventory.readCopy { $0.reservations.values.sorted() }
    #expect(available == 9 && possiblyStale == 9 && deadlines.count == 1)
  }

  @Test func readsAndObserversSeeTheWrite() async throws {
    var configuration = configuration
    configuration.clusterName = "orders-7"
    let inventory = ReplicatedStateMachine(Inventory(), codec: .json, configuration: configuration)
    try await inventory.withRunning {
      let (_, index) = try await inventory.performReturningIndex(.restock(count: 1))
      let available = try await inventory.read(consistency: .applied(through: index)) {
        $0.available
      }
      #expect(available == 1)
      for try await available in inventory.observe({ $0.available }) {
        if available > 0 { break }
      }
    }
  }

  @Test func repeatedKeyReturnsTheOriginalOutput() async throws {
    let inventory = ReplicatedStateMachine(Inventory(), codec: .json, configuration: configuration)
    try await inventory.withRunning {
      try await inventory.perform(.restock(count: 10))
      let key = UUID().uuidString
      let first = try await inventory.perform(.reserve(until: .now + 60), idempotencyKey: key)
      let retry = try await inventory.perform(.reserve(until: .now + 60), idempotencyKey: key)
      #expect(retry == first)
    }
  }

  @Test func leaderServiceExpiresReservations() async throws {
    let inventory = ReplicatedStateMachine(Inventory(), codec: .json, configuration: configuration)
    let expiry = inventory.leaderService { leader in
      while true {
        let now = Date.now
        if try await leader.read({ $0.reservations.values.contains { $0 <= now } }) {
          try await leader.perform(.expire(now: now))
        }
        try await Task.sleep(for: .milliseconds(100))
      }
    }

    func reserveAndWaitForExpiry() async throws {
      try await inventory.perform(.restock(count: 1))
      try await inventory.perform(.reserve(until: .distantPast))
      while try await inventory.read({ $0.available }) == 0 { await Task.yield() }
    }

    try await inventory.withRunning {
      try await withThrowingDiscardingTaskGroup { group in
        group.addTask { try await expiry.run() }
        try await reserveAndWaitForExpiry()
        group.cancelAll()
      }
    }
  }

  @Test func singleNodeBecomesTheLeader() async throws {
    let node = ReplicatedLog(configuration: configuration)
    try await node.withRunning {
      for await state in node.leadership {
        print("term \(state.term), leader \(state.leader ?? 0)")
        if state.isLeader { break }
      }
    }
  }

  @Test func nodeRunsOnTheApplicationsEventLoop() async throws {
    var configuration = NodeConfiguration(directory: directory)
    configuration.eventLoopGroup = MultiThreadedEventLoopGroup.singleton
    configuration.logger = Logger(label: "orders.raft")
    configuration.requestTimeout = .seconds(5)
    configuration.options.engine.entryBytesMax = 16 << 20

    let log = ReplicatedLog(configuration: configuration)
    try await log.withRunning { _ = try await log.append(Data(count: 5 << 20)) }
  }

  @Test func clusterConfigurationsAreAsDocumented() {
    let initial = NodeConfiguration(
      id: 1, directory: "data",
      members: [1: "10.0.0.1:7001", 2: "10.0.0.2:7001", 3: "10.0.0.3:7001"])

    let joining = NodeConfiguration(
      id: 4, directory: "data", members: [4: "10.0.0.4:7001"],
      join: ["10.0.0.1:7001", "10.0.0.2:7001"])
    #expect(joining.join.allSatisfy(initial.members.values.contains))
  }

  @Test func rejectedAppendHasNoEffect() async throws {
    let log = ReplicatedLog(configuration: configuration)
    let payload = Data(count: 5 << 20)
    try await log.withRunning {
      do throws(ReplicatedLogError) {
        try await log.append(payload)
      } catch {
        print(error.mayHaveTakenEffect ? "outcome unknown" : "rejected", error.code, error.message)
      }
      let bounds = try await log.bounds
      #expect(bounds.isEmpty)
    }
  }
}
