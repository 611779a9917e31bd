import LogBuffers
import LogFormat
import LogStorage
import RaftLogTesting
import Testing

/// Tests that no node becomes a voter before it has applied the log.
@Suite struct PromotionTests {
  /// A sum whose program can be defective.
  struct Program: StateMachine {
    enum Defect: Error { case apply, restore }

    let defect: Defect?
    var value = 0

    mutating func apply(_ amount: Int, context: CommandContext) throws -> Int {
      if defect == .apply { throw Defect.apply }
      value += amount
      return value
    }

    func snapshot() -> StateCapture { { [value] in try $0.write(Bytes("\(value)")) } }

    mutating func restore(from reader: inout StateReader) throws {
      if defect == .restore { throw Defect.restore }
      value = try #require(Int(try reader.readAll().text))
    }
  }

  enum Path: CaseIterable { case add, replace, promote, change, joint }

  private typealias Cluster = TestCluster<ReplicatedStateMachine<Program>>

  /// Returns a cluster with a snapshot and a later command, and with node 4 waiting to be added.
  private func makeCluster(nodes: Int, defect: Program.Defect? = nil) async throws -> Cluster {
    let cluster = try TestCluster(nodes: nodes) {
      ReplicatedStateMachine(
        Program(defect: $0.id == 4 ? defect : nil), codec: .json, configuration: $0)
    }
    let leader = cluster[try cluster.leader()]
    try await cluster.run {
      try await leader.perform(1)
      try await leader.takeSnapshot()
      try await leader.perform(2)
    }
    try cluster.join(4)
    cluster.advance(by: .seconds(1))
    return cluster
  }

  private func suffrages(_ cluster: Cluster) async throws -> [NodeID: Suffrage] {
    let leader = cluster[try cluster.leader()]
    let members = try await cluster.run { try await leader.status()?.members ?? [] }
    return Dictionary(uniqueKeysWithValues: members.map { ($0.id, $0.suffrage) })
  }

  private func stallStateMachine(of cluster: Cluster, seconds: UInt64) {
    let now = UInt64(cluster.now.attoseconds / 1_000_000_000)
    cluster.host(of: 4).stall(.stateMachine, until: now + seconds * 1_000_000_000)
  }

  /// Asks node 1 to make node 4 a voter, and returns the error if it refuses.
  private func requestVoter(_ path: Path, in cluster: Cluster) async throws -> ReplicatedLogError? {
    let (leader, address) = (cluster[1], cluster.address(of: 4))
    return try await cluster.run {
      var changes: [MemberChange] = []
      if path != .add, path != .replace {
        try await leader.addLearner(4, at: address)
        changes = try await leader.status()?.members.map { .voter($0) } ?? []
      }
      do throws(ReplicatedLogError) {
        switch path {
        case .add: try await leader.add(4, at: address)
        case .replace: try await leader.add(4, at: address, replacing: 1)
        case .promote: try await leader.promote(4)
        case .change: try await leader.change(.change(changes))
        case .joint: try await leader.change(.joint(changes, .automatic))
        }
        return nil
      } catch {
        return error
      }
    }
  }

  @Test(arguments: Path.allCases, [Program.Defect.apply, .restore])
  func failingNodeNeverVotes(_ path: Path, _ defect: Program.Defect) async throws {
    let cluster = try await makeCluster(nodes: 1, defect: defect)
    let error = try await requestVoter(path, in: cluster)
    let isDirect = path == .change || path == .joint
    #expect(error?.code == (isDirect ? .invalidRequest : nil))
    for _ in 0..<3 {
      cluster.advance(by: .seconds(1))
      #expect(!cluster.isUp(4))
      try cluster.restart(4)
    }
    #expect(try await suffrages(cluster) == [1: .voter, 4: isDirect ? .learner : .joining])
    #expect(try cluster.perform(4, on: 1) == 7)
  }

  @Test(arguments: Path.allCases)
  func slowNodeVotesOnceItHasApplied(_ path: Path) async throws {
    let cluster = try await makeCluster(nodes: 1)
    let start = cluster.now
    stallStateMachine(of: cluster, seconds: 3)
    #expect(try await requestVoter(path, in: cluster) == nil)
    while try await suffrages(cluster)[4] != .voter {
      try #require(cluster.now < start + .seconds(10))
      cluster.advance(by: .milliseconds(100))
    }
    #expect(cluster.now > start + .seconds(3))
    #expect(try cluster.read(on: 4) { $0.value } == 3)
  }

  @Test func replacementByANodeThatIsPromotedMeanwhileIsRejected() async throws {
    var rejections = 0
    for delay in stride(from: 500, to: 1300, by: 20) {
      let cluster = try await makeCluster(nodes: 3)
      let (leader, old) = (cluster[try cluster.leader()], try cluster.follower())
      let address = cluster.address(of: 4)
      stallStateMachine(of: cluster, seconds: 1)
      cluster.setRoundTripDelay(.milliseconds(40))
      let (wasJoining, isAccepted) = try await cluster.run {
        try await leader.add(4, at: address)
        try await cluster.sleep(for: .milliseconds(delay))
        let isJoining = try await leader.status()?.members.last?.suffrage == .joining
        return (isJoining, (try? await leader.add(4, at: address, replacing: old)) != nil)
      }
      cluster.advance(by: .seconds(3))
      #expect(try await (suffrages(cluster)[old] == nil) == isAccepted)
      if wasJoining, !isAccepted { rejections += 1 }
    }
    #expect(rejections > 0)
  }

  @Test func replacementWaitsAcrossAChangeOfLeaderAndARestart() async throws {
    let cluster = try await makeCluster(nodes: 3)
    let (leader, old) = (try cluster.leader(), try cluster.follower())
    try await cluster.run { try await cluster[leader].addLearner(4, at: cluster.address(of: 4)) }
    cluster.advance(by: .seconds(1))
    // The node keeps storing entries, and has applied those before the request.
    stallStateMachine(of: cluster, seconds: 1000)
    try await cluster.run {
      try await cluster[leader].add(4, at: cluster.address(of: 4), replacing: old)
    }
    cluster.advance(by: .seconds(1))
    try cluster.restart(leader)
    cluster.advance(by: .seconds(3))
    let next = cluster[try cluster.leader()]
    let status = try #require(try await cluster.run { try await next.status() })
    let peer = try #require(status.peers.first { $0.id == 4 })
    #expect(peer.match == status.commit && peer.applied > 0 && peer.applied < peer.match)
    #expect(try await suffrages(cluster) == [1: .voter, 2: .voter, 3: .voter, 4: .joining])
    try cluster.restart(4)
    cluster.advance(by: .seconds(3))
    let final = try await suffrages(cluster)
    #expect(final[4] == .voter && final[old] == nil)
  }

  @Test func changeCannotAddAStrangerAsAVoter() async throws {
    let cluster = try await makeCluster(nodes: 1)
    let stranger = Member(id: 4, incarnation: UID(high: 1, low: 1), address: cluster.address(of: 4))
    let error = try await cluster.run {
      await requestError { try await cluster[1].change(.change([.voter(stranger)])) }
    }
    #expect(error?.message.contains("add it as a learner first") == true)
    #expect(try await suffrages(cluster) == [1: .voter])
  }
}
