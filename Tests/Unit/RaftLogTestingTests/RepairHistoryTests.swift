import Foundation
import LogBuffers
import LogFormat
import LogIO
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO
import Testing

/// Random membership changes, after which some members cannot read the configurations that resulted.
/// They must find the member that can, although they may not know it.
@Suite struct RepairHistoryTests {
  /// `RAFTLOG_REPAIR_SEEDS=FIRST-LAST` selects other seeds.
  private static var seeds: ClosedRange<UInt64> {
    let text = ProcessInfo.processInfo.environment["RAFTLOG_REPAIR_SEEDS"] ?? "1-40"
    let bounds = text.split(separator: "-").map { UInt64($0)! }
    return bounds[0]...bounds[1]
  }

  @Test(arguments: seeds) func oneIntactMemberRepairsAllOthers(seed: UInt64) async throws {
    let history = try History(seed: seed)
    for _ in 0..<history.pick(1...8) { try await history.change() }
    try await history.append()
    try history.damageAllButOne()
    try await history.check()
  }

  @Test(arguments: UInt64(1)...8) func laggingLearnerRepairsVotersThatItDoesNotKnow(seed: UInt64)
    async throws
  {
    let history = try History(seed: seed)
    try await history.replaceAndDamageVotersWhileALearnerIsDown()
    try await history.check()
  }
}

private final class History {
  private let cluster: TestCluster<ReplicatedLog<Bytes>>
  private var random: SplitMix64
  /// The node ID on each machine, and the machines of the current members.
  private var ids: [NodeID: NodeID]
  private var members: [NodeID]
  private var entries: [(index: LogIndex, payload: Bytes)] = []
  private var steps: [String] = []

  init(seed: UInt64) throws {
    random = SplitMix64(seed: seed)
    cluster = try TestCluster(nodes: [1, 1, 2, 3][Int(random.next() % 4)], seed: seed) {
      ReplicatedLog(configuration: $0)
    }
    members = cluster.nodes
    ids = Dictionary(uniqueKeysWithValues: members.map { ($0, $0) })
  }

  func pick<Choices: Collection>(_ choices: Choices) -> Choices.Element {
    Array(choices)[Int(random.next() % UInt64(choices.count))]
  }

  private func leader() async throws -> NodeID {
    for _ in 0..<200 {
      cluster.advance(by: .seconds(1))
      for machine in members where cluster.isUp(machine) {
        let node = cluster[machine]
        if try await cluster.run({ try await node.status() })?.role == .leader { return machine }
      }
    }
    return try #require(nil as NodeID?, "no leader after \(steps)")
  }

  func append() async throws {
    let node = cluster[try await leader()]
    for _ in 0..<pick(3...12) {
      let payload = Bytes((0..<3000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
      entries.append((try await cluster.run { try await node.append(payload) }, payload))
    }
    cluster.advance(by: .seconds(1))
  }

  func change() async throws {
    try await append()
    let leader = try await leader()
    let (node, others) = (cluster[leader], members.filter { $0 != leader })
    switch pick(0...3) {
    case 0:
      let machine = pick(members)
      steps.append("snapshot on \(machine)")
      try await cluster.run { [node = cluster[machine]] in _ = try await node.takeSnapshot() }
    case 1...2 where !others.isEmpty:
      let machine = pick(others)
      steps.append("remove \(machine)")
      try await cluster.run { [id = ids[machine]!] in _ = try await node.remove(id) }
      members.removeAll { $0 == machine }
      if pick(0...2) > 0 { cluster.kill(machine) }
      if pick(0...1) == 0 { try await add(as: ids[machine]!, by: node) }
    default: try await add(as: cluster.nodes.last! + 1, by: node)
    }
  }

  func replaceAndDamageVotersWhileALearnerIsDown() async throws {
    let (founders, learner) = (members, cluster.nodes.last! + 1)
    try await add(as: learner, votes: false, by: cluster[try await leader()])
    try await append()
    cluster.kill(learner)
    for founder in founders {
      try await add(as: cluster.nodes.last! + 1, votes: true, by: cluster[try await leader()])
      try await cluster.run { [node = cluster[try await leader()]] in
        _ = try await node.remove(founder)
      }
      cluster.kill(founder)
      members.removeAll { $0 == founder }
    }
    try await append()
    for machine in members { cluster.kill(machine) }
    for machine in members where machine != learner {
      // The first mention of the learner is in the entry that added it.
      let (disk, address) = (cluster[diskOf: machine], Array(cluster.address(of: learner).utf8))
      let segments = try disk.list().filter { SegmentName($0.name) != nil }
      for info in segments.sorted(by: { $0.name < $1.name }) {
        let file = try disk.open(info.name, .update)
        guard let range = try file.read(info.size, at: 0).array.firstRange(of: address) else {
          continue
        }
        try file.write(Bytes("?"), at: range.lowerBound)
        break
      }
    }
    for machine in members { try cluster.restart(machine) }
  }

  private func add(as id: NodeID, votes: Bool? = nil, by leader: ReplicatedLog<Bytes>) async throws
  {
    let (machine, votes) = (cluster.nodes.last! + 1, votes ?? pick([false, true]))
    steps.append("add \(machine) as \(votes ? "voter" : "learner") \(id)")
    try cluster.start(machine, as: id, on: SimulatedDisk())
    let address = cluster.address(of: machine)
    try await cluster.run {
      _ = try await votes ? leader.add(id, at: address) : leader.addLearner(id, at: address)
    }
    ids[machine] = id
    members.append(machine)
    cluster.advance(by: .seconds(2))
  }

  func damageAllButOne() throws {
    let intact = pick(members)
    steps.append("keep \(intact) intact")
    let restarted = members.filter { $0 != intact || pick([false, true]) }
    for machine in restarted { cluster.kill(machine) }
    for machine in members where machine != intact { try damage(cluster[diskOf: machine]) }
    for machine in restarted {
      cluster.advance(by: .milliseconds(pick([0, 300, 5000])))
      let reusedID = ids[machine] == machine ? nil : ids[machine]
      try cluster.start(machine, as: reusedID, on: cluster[diskOf: machine].afterProcessCrash())
    }
  }

  /// Changes the addresses in most configuration entries.
  private func damage(_ disk: SimulatedDisk) throws {
    for info in try disk.list() where SegmentName(info.name) != nil && pick(0...7) > 0 {
      let file = try disk.open(info.name, .update)
      let contents = try file.read(info.size, at: 0).array
      for machine in cluster.nodes {
        for range in contents.ranges(of: Array(cluster.address(of: machine).utf8)) {
          try file.write(Bytes("?"), at: range.lowerBound)
        }
      }
    }
  }

  func check() async throws {
    _ = try await leader()
    cluster.advance(by: .seconds(60))
    try await append()
    for node in members.map({ cluster[$0] }) {
      for (index, payload) in entries {
        let read = try? await cluster.run { try await node.read(index).payload }
        try #require((read == payload) == true, "entry \(index) after \(steps)")
      }
    }
  }
}
