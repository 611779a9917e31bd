import LogFormat
import LogStorage
import RaftLogTesting
import SimulatedStorage
import Testing

/// Tests the times of replicated entries, with clocks that are wrong.
@Suite struct ReplicatedTimeTests {
  private static let month = 30 * 86_400_000
  private let cluster: TestCluster<ReplicatedLog<Int>>

  init() throws {
    cluster = try TestCluster { ReplicatedLog(codec: .json(Int.self), configuration: $0) }
  }

  private var trueTime: LogTime {
    LogTime(milliseconds: UInt64(SimulatedHost.wallClockStart)) + cluster.now
  }

  private func setClocks(of nodes: [NodeID], aheadBy milliseconds: Int) {
    for node in nodes { cluster.host(of: node).setWallClockError(milliseconds: milliseconds) }
  }

  /// Appends an entry after a few seconds, and returns the error of its time in whole seconds.
  private func errorOfNextEntry(after delay: Duration = .seconds(3)) async throws -> Int {
    cluster.advance(by: delay)
    let log = cluster[try cluster.leader()]
    let entry = try await cluster.run {
      let index = try await log.append(0)
      return try await log.entries(from: .index(index)).first { _ in true }
    }
    return Int(((try #require(entry).time - trueTime) / .seconds(1)).rounded())
  }

  @Test(arguments: [month, -month]) func wrongLeaderDoesNotMoveTheTime(error: Int) async throws {
    #expect(try await errorOfNextEntry() == 0)
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    setClocks(of: [leader], aheadBy: error)
    #expect(try await errorOfNextEntry() == 0)
    // The wrong clock is now one of two that are known.
    cluster.kill(follower)
    for _ in 1...4 { #expect(try await errorOfNextEntry() == 0) }
    try cluster.restart(follower)
    #expect(try await errorOfNextEntry() == 0)
    #expect(try cluster.leader() == leader)
  }

  @Test(arguments: [month, -month]) func soleVoterFollowsItsClockAtOnce(error: Int) async throws {
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedLog(codec: .json(Int.self), configuration: $0)
    }
    cluster.advance(by: .milliseconds(2500))
    let log = cluster[1]
    try await cluster.run { _ = try await log.append(0) }
    cluster.host(of: 1).setWallClockError(milliseconds: error)
    let entry = try await cluster.run {
      try await log.entries(from: .index(log.append(1))).first { _ in true }
    }
    let expected = SimulatedHost.wallClockStart + 2500 + error
    #expect(abs(Int(try #require(entry).time.milliseconds) - expected) < 100)
  }

  @Test func timeFollowsAMajorityThatIsCorrected() async throws {
    setClocks(of: [1, 2], aheadBy: Self.month)
    #expect(try await errorOfNextEntry() == Self.month / 1000)
    setClocks(of: [1], aheadBy: Self.month - 900)
    setClocks(of: [2], aheadBy: Self.month - 900)
    #expect(try await errorOfNextEntry() == Self.month / 1000)
    setClocks(of: [1], aheadBy: 0)
    #expect(try await errorOfNextEntry() == 0)
  }

  /// The follower receives entries that are a minute old, and then leads a quorum with a slow clock.
  @Test(arguments: 0..<10) func catchingUpDoesNotRewindTheTime(phase: Int) async throws {
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    setClocks(of: [leader], aheadBy: -Self.month)
    cluster.isolate(follower)
    #expect(try await errorOfNextEntry() == 0)
    cluster.advance(by: .seconds(60) + .milliseconds(100 * phase))
    cluster.heal()
    try await cluster.run { _ = try await cluster[follower].bounds }
    cluster.kill(6 - leader - follower)
    cluster.host(of: leader).resetConnections(to: cluster.host(of: follower))
    try await cluster.run {
      try await cluster.sleep(for: .milliseconds(100))
      try await cluster[leader].transferLeadership(to: follower)
    }
    #expect(try await errorOfNextEntry(after: .zero) == 0)
  }

  @Test func lateHeartbeatDoesNotRewindTheTime() async throws {
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    let third = 6 - leader - follower
    setClocks(of: [third], aheadBy: -Self.month)
    #expect(try await errorOfNextEntry() == 0)
    let end = UInt64((cluster.now + .seconds(12)) / .nanoseconds(1))
    for node in cluster.nodes {
      for peer in cluster.nodes { cluster.host(of: node).stallLink(to: peer, until: end) }
    }
    cluster.advance(by: .seconds(12) + .milliseconds(1))
    cluster.kill(leader)
    #expect(try await errorOfNextEntry() == 0)
  }

  @Test func followerDiscardsTheClocksThatItReadBeforeACorrection() async throws {
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    let third = 6 - leader - follower
    setClocks(of: [follower, third], aheadBy: Self.month)
    #expect(try await errorOfNextEntry() == Self.month / 1000)
    let end = UInt64((cluster.now + .seconds(10)) / .nanoseconds(1))
    cluster.host(of: third).stallLink(to: follower, until: end)
    cluster.host(of: follower).stallLink(to: third, until: end)
    setClocks(of: [third], aheadBy: 0)
    #expect(try await errorOfNextEntry(after: .seconds(2)) == 0)
    try await cluster.run { try await cluster[leader].transferLeadership(to: follower) }
    #expect(try await errorOfNextEntry(after: .zero) == 0)
  }

  /// All clocks are wrong, and two are corrected while the third node is away. Once the other two have
  /// led for a while, no restart or election may bring the error back.
  @Test(arguments: 1...300 as ClosedRange<UInt64>) func correctionIsPermanent(seed: UInt64)
    async throws
  {
    let cluster = try TestCluster(seed: seed) {
      ReplicatedLog(codec: .json(Int.self), configuration: $0)
    }
    var random = SplitMix64(seed: seed)
    var errors = Array(
      repeating: random.pick(from: [3000, 20_000, Self.month, -Self.month])!, count: 4)
    func wait(_ milliseconds: Int...) throws {
      for node in cluster.nodes where cluster.isUp(node) {
        cluster.host(of: node).setWallClockError(milliseconds: errors[Int(node)])
      }
      cluster.advance(
        by: .milliseconds(random.pick(from: milliseconds)! + .random(in: 0..<50, using: &random)))
    }
    try wait(3000)
    try await cluster.run { _ = try await cluster[1].append(0) }
    cluster.isolate(3)
    let stopped = [1, 2].filter { (_: NodeID) in Bool.random(using: &random) }
    for node in stopped { cluster.kill(node) }
    try wait(0, 2000, 25_000)
    (errors[1], errors[2]) = (0, 0)
    for node in stopped { try cluster.restart(node) }
    try wait(4000, 25_000)
    for _ in 1...5 {
      let (absent, restarted) = (
        random.pick(from: cluster.nodes)!, random.pick(from: cluster.nodes)!
      )
      cluster.heal()
      cluster.isolate(absent)
      if Bool.random(using: &random) {
        cluster.kill(restarted)
        try cluster.restart(restarted)
      }
      try wait(0, 300, 6000)
      let log = cluster[absent % 3 + 1]
      let entry = try? await cluster.run {
        try await log.entries(from: .index(log.append(0))).first { _ in true }
      }
      let now = LogTime(milliseconds: UInt64(SimulatedHost.wallClockStart)) + cluster.now
      // A restart beside a slow clock can lose the time since the last entry.
      try #require((now - cluster.now...now + .seconds(1)).contains(entry?.time ?? now))
    }
  }

  @Test(arguments: [month, -month]) func learnerFollowsTheClockOfASoleVoter(error: Int) async throws
  {
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedLog(codec: .json(Int.self), configuration: $0)
    }
    try cluster.join(2)
    try await cluster.run {
      try await cluster[1].addLearner(2, at: cluster.address(of: 2))
      try await cluster[2].append(0)
      cluster.host(of: 1).setWallClockError(milliseconds: error)
      let log = cluster[2]
      let entry = try await log.entries(from: .index(log.append(1))).first { _ in true }
      let expected = SimulatedHost.wallClockStart + error
      #expect(abs(Int(try #require(entry).time.milliseconds) - expected) < 60_000)
      cluster.host(of: 1).setWallClockError(milliseconds: 0)
      try await cluster.sleep(for: .milliseconds(200))
      #expect(
        abs(Int(log.preparedRuntime.time.milliseconds) - SimulatedHost.wallClockStart) < 60_000)
    }
  }

  @Test func slowLinksDoNotMakeClocksAppearBehind() async throws {
    #expect(try await errorOfNextEntry() == 0)
    let leader = try cluster.leader()
    let end = UInt64((cluster.now + .seconds(3)) / .nanoseconds(1))
    for peer in cluster.nodes { cluster.host(of: peer).stallLink(to: leader, until: end) }
    for _ in 1...2 { #expect(try await errorOfNextEntry() == 0) }
  }

  @Test(arguments: [1, 2] as [NodeID]) func restartedLeaderTakesTheTimeFromItsPeer(slow: NodeID)
    async throws
  {
    #expect(try await errorOfNextEntry() == 0)
    cluster.kill(3)
    var wins = 0
    for _ in 1...10 {
      cluster.advance(by: .seconds(10))
      // The restart of a follower would cause no election.
      if try cluster.leader() == 2 {
        try await cluster.run { try await cluster[2].transferLeadership(to: 1) }
      }
      cluster.advance(by: .seconds(1))
      cluster.kill(1)
      try cluster.restart(1)
      setClocks(of: [slow], aheadBy: -Self.month)
      #expect(try await errorOfNextEntry() == 0)
      if try cluster.leader() == 1 { wins += 1 }
    }
    #expect(wins > 0)
  }

  /// With a slow clock in the quorum, only the log itself tells the time.
  @Test(arguments: [false, true]) func timeContinuesAfterARestartOfAllNodes(compacts: Bool)
    async throws
  {
    #expect(try await errorOfNextEntry() == 0)
    for _ in 1...2 where compacts {
      try await cluster.run {
        let log = cluster[try cluster.leader()]
        try await log.trim(before: log.bounds.lastIndex + 1)
        for id in cluster.nodes {
          _ = try await cluster[id].bounds
          try await cluster[id].takeSnapshot()
        }
      }
    }
    for node in cluster.nodes { cluster.kill(node) }
    cluster.advance(by: .seconds(60))
    for node: NodeID in [1, 2] { try cluster.restart(node) }
    setClocks(of: [1], aheadBy: -Self.month)
    #expect(try await errorOfNextEntry() == -60)
    try cluster.restart(3)
    #expect(try await errorOfNextEntry() == 0)
  }

  @Test func readStartsAtTheSameEntryOnEveryNode() async throws {
    try await cluster.run {
      var times: [LogTime] = []
      for value in 0..<40 {
        times.append(trueTime - .milliseconds(50))
        try await cluster[1].append(value)
        try await cluster.sleep(for: .milliseconds(100))
      }
      for id in cluster.nodes {
        for first in [0, 1, 17, 39] {
          let values = try await cluster[id].entries(from: .time(times[first])).values()
          #expect(values == Array(first..<40))
        }
        #expect(try await cluster[id].entries(from: .time(trueTime)).values() == [])
      }
      let position = ReadPosition.time(trueTime + .seconds(1))
      let reader = cluster.start { try await cluster[2].follow(from: position).first { _ in true } }
      for value in 1...2 {
        try await cluster.sleep(for: .milliseconds(600))
        try await cluster[1].append(value)
      }
      #expect(try await reader.value?.value == 2)
    }
  }

  @Test(arguments: [month, -month]) func wrongLeaderTrimsByAgeOnTime(error: Int) async throws {
    let leader = try cluster.leader()
    try await cluster.run {
      try await cluster[leader].append(1)
      try await cluster[leader].setRetention(age: .seconds(10))
      setClocks(of: [leader], aheadBy: error)
      try await cluster.sleep(for: .seconds(9))
      try await cluster[leader].append(2)
      #expect(try await cluster[leader].entries().values() == [1, 2])
      try await cluster.sleep(for: .seconds(2))
      #expect(try await cluster[leader].entries().values() == [2])
    }
  }

  /// The entries from the future fill several segments, which they share with correct ones.
  @Test(arguments: [1, 400]) func entriesFromTheFutureExpireAfterOnePeriod(count: Int) async throws
  {
    let cluster = try TestCluster(nodes: 1) {
      var configuration = $0
      configuration.options.engine.segmentBytes = 64 << 10
      return ReplicatedLog(codec: .json(Int.self), configuration: configuration)
    }
    let (log, future) = (cluster[1], Array(repeating: 2, count: count))
    try await cluster.run {
      for (error, values) in [(0, [1]), (Self.month, future), (0, [3])] {
        cluster.host(of: 1).setWallClockError(milliseconds: error)
        try await cluster.sleep(for: .seconds(10))
        for value in values { try await log.append(value) }
      }
      try await log.setRetention(age: .seconds(15))
      try await cluster.sleep(for: .seconds(1))
      #expect(try await log.entries().values() == future + [3])
      try await cluster.sleep(for: .seconds(9))
      try await log.append(4)
      try await cluster.sleep(for: .seconds(6))
      #expect(try await log.entries().values() == [4])
    }
  }

  @Test(arguments: [false, true]) func entryFromTheFutureAgesAcrossRestarts(takesSnapshots: Bool)
    async throws
  {
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedLog(codec: .json(Int.self), configuration: $0)
    }
    for value in 0...9 {
      cluster.host(of: 1).setWallClockError(milliseconds: value == 0 ? Self.month : 0)
      try await cluster.run {
        try await cluster.sleep(for: .seconds(5))
        try await cluster[1].append(value)
        if value == 0 { try await cluster[1].setRetention(age: .seconds(17)) }
        if takesSnapshots { try await cluster[1].takeSnapshot() }
        let first = try await cluster[1].entries().values().first
        if value % 6 == 3 { #expect(first == max(0, value - 3)) }
      }
      cluster.kill(1)
      try cluster.restart(1)
    }
  }

  @Test func recordsOfAgeDoNotCountTowardTheSizeLimit() async throws {
    let cluster = try TestCluster(nodes: 1) {
      var configuration = $0
      configuration.options.engine.segmentBytes = 64 << 10
      return ReplicatedLog(codec: .json(Int.self), configuration: configuration)
    }
    try await cluster.run {
      for error in [Self.month, 0] {
        cluster.host(of: 1).setWallClockError(milliseconds: error)
        try await cluster.sleep(for: .seconds(2))
        try await cluster[1].setRetention(bytes: 500, age: .seconds(32))
      }
      try await cluster[1].append(1)
      try await cluster.sleep(for: .seconds(31))
      #expect(try await cluster[1].entries().values() == [1])
    }
  }

  @Test func clockThatIsCorrectedInTwoStepsTrimsNoEarlierEntry() async throws {
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedLog(codec: .json(Int.self), configuration: $0)
    }
    try await cluster.run {
      try await cluster[1].setRetention(age: .seconds(600))
      for (value, error) in [0, -Self.month, -3_600_000, 0].enumerated() {
        cluster.host(of: 1).setWallClockError(milliseconds: error)
        try await cluster.sleep(for: .seconds(12))
        try await cluster[1].append(value)
      }
      #expect(try await cluster[1].entries().values() == [0, 1, 2, 3])
    }
  }

  @Test func stateMachineSeesTheTimeOfItsCommand() throws {
    struct Stamp: StateMachine, Codable {
      var time: LogTime?
      mutating func apply(_ command: Int, context: CommandContext) { time = context.time }
    }
    let nodes = try TestCluster { ReplicatedStateMachine(Stamp(), codec: .json, configuration: $0) }
    try nodes.perform(1)
    let now = LogTime(milliseconds: UInt64(SimulatedHost.wallClockStart)) + nodes.now
    let times = Set(try nodes.nodes.map { try nodes.read(on: $0) { $0.time } })
    let time = try #require(times.first ?? nil)
    #expect(times.count == 1 && now - .seconds(1) < time && time <= now)
  }
}
