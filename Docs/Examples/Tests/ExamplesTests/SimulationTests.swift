import Foundation
import GRDB
import JobStore
import RaftLogTesting
import Testing

/// Runs the job queue, a log and a state machine in memory on simulated clusters.
final class SimulationTests: Sendable {
  private let temporary = TemporaryDirectory()

  @Test func reservationSurvivesTheLossOfTheLeader() throws {
    let cluster = try TestCluster(seed: 7) { configuration in
      ReplicatedStateMachine(Inventory(), codec: .json, configuration: configuration)
    }
    try cluster.perform(.restock(count: 1))
    try cluster.perform(.reserve(until: .distantFuture))
    cluster.cutPower(of: try cluster.leader())
    #expect(try cluster.read { $0.available } == 0)
  }

  @Test func inventoriesAgree() async throws {
    let cluster = try TestCluster { configuration in
      ReplicatedStateMachine(Inventory(), codec: .json, configuration: configuration)
    }
    try cluster.perform(.restock(count: 9))
    for _ in 1...8 { try cluster.perform(.reserve(until: .distantFuture)) }
    let inventory = cluster[1]
    try await cluster.run {
      let result = try await inventory.verifyReplicas()
      if !result.isConsistent { print(result.differing, result.unanswered) }
      #expect(result.agreeing == [1, 2, 3])
    }
  }

  @Test func reservationExpiresInSimulatedTime() throws {
    let cluster = try TestCluster { configuration in
      ReplicatedStateMachine(Inventory(), codec: .json, configuration: configuration)
    }
    let start = Date(timeIntervalSince1970: 0)
    try cluster.perform(.restock(count: 1))
    try cluster.perform(.reserve(until: start + 5))
    for id in cluster.nodes {
      let expiry = cluster[id].leaderService { leader in
        while true {
          try await leader.perform(.expire(now: start + cluster.now / .seconds(1)))
          try await cluster.sleep(for: .seconds(1))
        }
      }
      cluster.start { try await expiry.run() }
    }
    cluster.advance(by: .seconds(7))
    #expect(try cluster.read { $0.available } == 1)
  }

  @Test(arguments: [1, 2] as [UInt64])
  func jobQueueAddsEachJobOnceUnderFaults(seed: UInt64) async throws {
    let directory = "\(temporary.path)/\(seed)"

    let cluster = try TestCluster(seed: seed) { configuration in
      let jobs = try Jobs(directory: "\(directory)/node\(configuration.id)")
      return ReplicatedStateMachine(jobs, codec: .json, configuration: configuration)
    }
    let tasks = try await cluster.runWithFaults(rounds: 2) { node, random in
      let task = "task \(Int.random(in: 1...200, using: &random))"
      try await node.perform(.add(task: task), idempotencyKey: task)
    } comparing: { node in
      try await node.read { jobs in
        try await jobs.pool.read {
          try String.fetchAll($0, sql: "SELECT task FROM job ORDER BY id")
        }
      }
    }
    #expect(Set(tasks).count == tasks.count)
    #expect(!tasks.isEmpty)
    #expect(try await cluster.run { try await cluster[1].verifyReplicas() }.isConsistent)
  }

  @Test func consumerResumesOnAnotherNode() async throws {
    let cluster = try TestCluster(seed: 7) { ReplicatedLog(configuration: $0) }
    let cursor = try await cluster.run { try await cluster[1].append("first".utf8) }
    cluster.kill(1)
    let leader = cluster[try cluster.leader()]
    let next = try await cluster.run {
      try await leader.append("second".utf8)
      return try await cluster[3].follow(from: .after(cursor)).first { _ in true }
    }
    #expect(next?.payload.text == "second")
  }

  @Test(arguments: [1, 2] as [UInt64])
  func replicasRetainTheSameEntriesUnderFaults(seed: UInt64) async throws {
    let cluster = try TestCluster(seed: seed) { configuration in
      ReplicatedLog(codec: .json(Int.self), configuration: configuration)
    }
    let entries = try await cluster.runWithFaults(rounds: 2) { log, random in
      let index = try await log.append(.random(in: 1...1000, using: &random))
      if index > 50, index.isMultiple(of: 10) { try await log.trim(before: index - 50) }
    } comparing: { log in
      try await log.entries().reduce(into: [LogEntry<Int>]()) { $0.append($1) }
    }
    #expect(!entries.isEmpty)
  }
}
