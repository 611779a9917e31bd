import LogBuffers
import LogFormat
import RaftLog
import RaftLogTesting

/// Clients that fill `SmallDisks` with the state of an application.
///
/// - A deletion never fails for lack of space, however useless it is, unless snapshots fail.
/// - The retry of an executed command gets its output.
/// - From every state, deleting the values makes writes resume.
final class FullStateWorkload: Workload, @unchecked Sendable {
  typealias Cluster = RuntimeCluster<FullStateWorkload>
  typealias Node = ReplicatedStateMachine<Values>

  /// Makes the snapshots of all nodes fail, as a state that cannot be encoded does.
  final class SnapshotOutage: Error, @unchecked Sendable {
    var isActive = false
  }

  /// A list of values. A command that starts with `-` deletes as many as its second byte says.
  struct Values: StateMachine, Sendable {
    let outage: SnapshotOutage
    private(set) var values: [Bytes] = []

    static func freesSpace(_ command: Bytes) -> Bool { command.first == UInt8(ascii: "-") }

    mutating func apply(_ command: Bytes, context: CommandContext) -> LogIndex {
      if Self.freesSpace(command) {
        values.removeFirst(
          command.array[1] == 255 ? values.count : min(Int(command.array[1]), values.count))
      } else {
        values.append(command)
      }
      return context.index
    }

    func snapshot() -> StateCapture {
      { [values, outage] writer in
        if outage.isActive { throw outage }
        for value in values { try writer.write(record: value) }
      }
    }

    mutating func restore(from reader: inout StateReader) throws {
      values = []
      while let record = try reader.readRecord() { values.append(record) }
    }

    func digest() -> StateDigest {
      { [values] hasher in for value in values { try hasher.combine(bytes: value) } }
    }
  }

  private let oracle: RuntimeOracle
  private let disks: SmallDisks
  private let valueBytes: Int
  private let padding: String
  private let outage = SnapshotOutage()
  private var mayBeFull = true
  private var random: SplitMix64

  init(_ disks: SmallDisks, _ oracle: RuntimeOracle, seed: UInt64) {
    (self.oracle, self.disks, random) = (oracle, disks, SplitMix64(seed: seed))
    valueBytes = random.pick([4000, 20_000, 60_000])
    padding = String(repeating: "x", count: random.pick([0, 0, 40_000]))
  }

  func makeNode(_ configuration: NodeConfiguration) -> Node {
    let output = LogCodec<LogIndex>(encode: { Bytes("\($0)") }, decode: { LogIndex($0.text)! })
    let codec = CommandCodec(
      command: LogCodec<Bytes>(encode: { $0 }, decode: { $0 }), output: output)
    return Node(Values(outage: outage), codec: codec, configuration: configuration)
  }

  private func value(_ random: inout SplitMix64) -> Bytes {
    Bytes(random.text(bytes: valueBytes) + padding)
  }

  @discardableResult
  private func delete(
    _ count: UInt8, padding: String = "", on node: Node, mayExceedStep: Bool = false
  ) async -> Bool {
    do {
      _ = try await node.perform(Bytes([UInt8(ascii: "-"), count] + padding.utf8))
      return true
    } catch {
      let leader = oracle.leaders.max { $0.key < $1.key }?.value ?? 0
      if error.code == .storage || error.code == .tooLarge && !mayExceedStep,
        !disks.isSmaller(leader)
      {
        oracle.recordViolation("a deletion failed: \(error)")
      }
      return false
    }
  }

  func runClient(on cluster: Cluster, _ random: inout SplitMix64) async {
    let node = cluster.nodes[cluster.randomNode(&random)]
    switch random.next(below: 8) {
    case 0: await delete(3, on: node)
    // Under faults, the only quorum can include the smaller disk, whose step is at most 96 KiB.
    case 1:
      await delete(
        0, padding: random.text(bytes: 100_000), on: node, mayExceedStep: disks.hasSmallerDisk)
    default: for _ in 0..<4 { _ = try? await node.perform(value(&random)) }
    }
  }

  func delete(on node: NodeID, of cluster: Cluster) async -> Bool {
    await delete(255, on: cluster.nodes[node])
  }

  func write(on node: NodeID, of cluster: Cluster) async -> Bool {
    if mayBeFull { mayBeFull = await !delete(on: node, of: cluster) }
    return (try? await cluster.nodes[node].perform(Bytes("value"))) != nil
  }

  func readState(of node: Node, _ oracle: RuntimeOracle) async throws -> [UInt64?] {
    [try await node.read { UInt64($0.values.count) }]
  }

  private func deleteNothingWhileSnapshotsFail(on members: [NodeID], of cluster: Cluster) async {
    outage.isActive = true
    await withDiscardingTaskGroup { group in
      for _ in 0..<random.pick([1, 4]) {
        let node = cluster.nodes[random.pick(members)]
        group.addTask { [outage, command = Bytes("-\0" + random.text(bytes: 20_000))] in
          while outage.isActive {
            _ = try? await node.perform(command)
            await cluster.tasks.sleep(for: .milliseconds(100))
          }
        }
      }
      await cluster.tasks.sleep(for: .seconds(15))
      outage.isActive = false
    }
    await cluster.tasks.sleep(for: .seconds(3))
  }

  /// Nothing paces a member that has just restarted, and it must catch up without a smaller state.
  private func replaceValuesDuringCrashes(on members: [NodeID], of cluster: Cluster) async {
    async let crashes: Void = cluster.crashRepeatedly()
    for _ in 0..<10 where oracle.isPassing {
      let node = cluster.nodes[cluster.lastLeader!]
      for _ in 0..<20 {
        guard await delete(1, padding: random.text(bytes: 40_000), on: node) else { break }
        _ = try? await node.perform(value(&random))
      }
      await cluster.tasks.sleep(for: .milliseconds(200))
    }
    await crashes
    for node in members {
      await cluster.require("node \(node) does not catch up") {
        (try? await readState(of: cluster.nodes[node], oracle)) != nil
      }
    }
  }

  func checkIdleCluster(_ cluster: Cluster) throws {
    try cluster.onFullDisks { [self] members in
      let id = random.pick(members)
      let (node, first) = (cluster.nodes[id], value(&random))
      let output = try? await node.perform(first, idempotencyKey: "first")
      mayBeFull = true
      var isFull = false
      // A quota does not limit the state.
      for _ in 0..<(disks.isQuota ? 40 : 1000) where !isFull && oracle.isPassing {
        do throws(ReplicatedLogError) {
          _ = try await node.perform(value(&random))
        } catch {
          isFull = error.code == .storage
        }
      }
      do throws(ReplicatedLogError) {
        if let output, try await node.perform(first, idempotencyKey: "first") != output {
          oracle.recordViolation("a retry got another output")
        }
      } catch {
        if error.code == .storage { oracle.recordViolation("a retry failed: \(error)") }
      }
      await withDiscardingTaskGroup { group in
        for member in members + members {
          group.addTask { [self, padding = random.text(bytes: 100_000)] in
            for _ in 0..<5 { await delete(0, padding: padding, on: cluster.nodes[member]) }
          }
        }
      }
      if random.oneIn(8) { await replaceValuesDuringCrashes(on: members, of: cluster) }
      if random.oneIn(4) { await deleteNothingWhileSnapshotsFail(on: members, of: cluster) }
      if random.oneIn(4) {
        let command = Bytes("-\0" + random.text(bytes: 20_000))
        await cluster.whileSnapshotFilesFail(on: members, &random) {
          _ = try? await cluster.nodes[id].perform(command)
        }
      }
      await cluster.require("writes do not resume after a deletion") {
        await write(on: id, of: cluster)
      }
      guard !disks.isQuota, random.oneIn(2) else { return }
      // The size of an application's next snapshot is unknown, so it is taken only if it is needed.
      await cluster.outgrowOneDisk(beside: id, isNeeded: true) { _ in
        for _ in 0..<disks.bytes / random.pick([18_000, 30_000]) {
          _ = try? await cluster.nodes[id].perform(Bytes(random.text(bytes: 20_000)))
        }
        await cluster.takeSnapshots()
        return await delete(on: id, of: cluster)
      }
    }
  }
}
