import Foundation
import LogBuffers
import LogFormat
import RaftLog
import RaftLogTesting
import SimulatedIO
import SimulatedStorage
import Testing

/// Large writes to groups that share small disks, and sleep in between.
@Suite struct HostSpaceHistoryTests {
  private typealias Hosts = TestHosts<ReplicatedLog<Bytes>>

  private static let noise = Blobs.set(0, bytes: 3_000_000)
  /// Set `RAFTLOG_SPACE_SEEDS=FIRST-LAST` to run others.
  private static let seeds = {
    let range = ProcessInfo.processInfo.environment["RAFTLOG_SPACE_SEEDS"] ?? "19-22"
    let bounds = range.split(separator: "-").map { UInt64($0)! }
    return bounds[0]...bounds[1]
  }()

  private func makeHosts(_ count: Int, seed: UInt64 = 1) throws -> Hosts {
    try Hosts(hosts: count, seed: seed) {
      var configuration = $0
      configuration.options = HostConfiguration(id: 1, directory: "", hosts: [:]).options
      (configuration.reserveBytes, configuration.balancesLeaders) = (4 << 20, false)
      return GroupHost(configuration) { ReplicatedLog(configuration: $0) }
    }
  }

  /// Creates groups that host 1 leads.
  private func createGroups(_ count: Int, on hosts: Hosts) async throws -> [String] {
    let names = (0..<count).map { "g\($0)" }
    for name in names {
      try await hosts[1].create(name, members: [1])
      try await hosts[1].setMembers(of: name, to: Set(hosts.hosts))
    }
    return names
  }

  @Test func entryCommitsAlthoughTheGrantsShrinkWhileItIsSent() async throws {
    let hosts = try makeHosts(3)
    try await hosts.run(timeout: .seconds(1000)) {
      for id in hosts.hosts { hosts.platform(of: id).capacity = (id == 1 ? 600 : 90) << 20 }
      let names = try await createGroups(30, on: hosts)
      try await hosts.sleep(for: .seconds(10))
      hosts.setRoundTripDelay(.milliseconds(100))
      let append = try await hosts[1].group(names[0])!.enqueue([Self.noise])
      try await hosts.sleep(for: .milliseconds(300))
      for _ in 0..<40 {
        for name in names.dropFirst() { _ = try await hosts[1].group(name)!.enqueue([Bytes([1])]) }
        try await hosts.sleep(for: .milliseconds(500))
      }
      try await append.committed()
    }
  }

  /// An entry that no quorum can store would have an unknown outcome, and block the trim after it.
  @Test(arguments: seeds) func admittedEntriesCommit(seed: UInt64) async throws {
    let hosts = try makeHosts(seed % 4 == 0 ? 5 : 3, seed: seed)
    let delay = Duration.milliseconds([0, 1, 1, 20, 100][Int(seed % 5)])
    hosts.setRoundTripDelay(delay)
    try await hosts.run(timeout: .seconds(10_000)) {
      var random = SplitMix64(seed: seed)
      func pick<Value>(_ values: [Value]) -> Value { values.randomElement(using: &random)! }
      let count = pick([4, 12, 30])
      for id in hosts.hosts {
        hosts.platform(of: id).capacity = (id == 1 ? pick([100, 600]) : pick([64, 100])) << 20
      }
      let neighbor = try await hosts[2].create("neighbor", members: Set(hosts.hosts.dropFirst()))
      let names = try await createGroups(count, on: hosts)
      for round in 0..<3 {
        // A group that is used alone gets a large grant, which is outdated when it next wakes.
        for name in names {
          try await hosts.sleep(for: .seconds(3))
          _ = try? await hosts[1].group(name)!.append([1])
        }
        try await hosts.sleep(for: .seconds(3))
        for _ in 0..<pick([0, 0, 30, 100]) {
          guard (try? await neighbor.append(Self.noise[0..<900_000])) != nil else { break }
        }
        // The links keep the window of their handshake, so a longer delay overloads them.
        let isOverloaded = round == 2
        if isOverloaded { hosts.setRoundTripDelay(delay + .milliseconds(100)) }
        var appends: [(name: String, append: PendingAppend)] = []
        let gaps = pick([[0], [0, 10, 300], [2000]])
        for name in names {
          let log = try await hosts[pick(hosts.hosts)].group(name)!
          for _ in 0..<pick([1, 1, 3]) {
            let entry: Bytes = Self.noise[0..<pick([8, 70_000, 1_000_000, 3_000_000])]
            appends.append((name, try await log.enqueue([entry])))
          }
          try await hosts.sleep(for: .milliseconds(pick(gaps)))
        }
        for (name, append) in appends {
          do { try await append.committed() } catch let error as ReplicatedLogError {
            try #require(isOverloaded || !error.mayHaveTakenEffect, "\(name): \(error)")
          }
        }
        if isOverloaded {
          hosts.setRoundTripDelay(delay)
          try await hosts.sleep(for: .seconds(30))
        }
        for name in names + ["neighbor"] {
          // A follower that the quorum does not need may be out of space.
          let leader = try await hosts[2].group(name)!.status()!.leader!
          let log = try await hosts[leader].group(name)!
          try await log.trim(before: log.bounds.lastIndex + 1)
        }
        try await hosts.sleep(for: .seconds(30))
      }
      for name in names { try await hosts[1].group(name)!.append(Self.noise[0..<70_000]) }
    }
  }
}
