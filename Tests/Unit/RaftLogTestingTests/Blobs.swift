import LogBuffers
import LogFormat
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO

/// Incompressible values under one-byte keys. A command is a key followed by its value, and a key
/// alone is a deletion.
struct Blobs: StateMachine {
  private(set) var values: [UInt8: Bytes] = [:]

  static func freesSpace(_ command: Bytes) -> Bool { command.count == 1 }

  mutating func apply(_ command: Bytes, context: CommandContext) {
    values[command.array[0]] = command.count == 1 ? nil : command
  }

  func snapshot() -> StateCapture {
    { [values] writer in
      for key in values.keys.sorted() { try writer.write(record: values[key]!) }
    }
  }

  mutating func restore(from reader: inout StateReader) throws {
    values = [:]
    while let record = try reader.readRecord() { values[record.array[0]] = record }
  }

  static let codec = LogCodec<Bytes>(encode: { $0 }, decode: { $0 })

  static func set(_ key: Int, bytes: Int = 16_000) -> Bytes {
    var writer = ByteWriter(capacity: bytes + 1)
    var random = SplitMix64(seed: UInt64(key))
    writer.u8(UInt8(key))
    for _ in 0..<bytes / 8 { writer.u64(random.next()) }
    return writer.finish()
  }

  static func delete(_ key: Int) -> Bytes { set(key, bytes: 0) }

  static func cluster(nodes: Int = 3, _ configure: @escaping (inout NodeOptions) -> Void = { _ in })
    throws -> BlobCluster
  {
    let cluster = try BlobCluster(nodes: nodes) {
      var configuration = $0
      configure(&configuration.options)
      return ReplicatedStateMachine(
        Blobs(), codec: CommandCodec(command: codec, output: nil), configuration: configuration)
    }
    _ = try cluster.leader()
    return cluster
  }
}

typealias BlobCluster = TestCluster<ReplicatedStateMachine<Blobs>>

extension TestCluster {
  func follower() throws -> NodeID {
    let leader = try leader()
    return nodes.last { $0 != leader } ?? leader
  }

  func status(of node: NodeID) async throws -> Status {
    try await run { try await self[node].status()! }
  }

  func isDiskFull(_ node: NodeID) async throws -> Bool {
    try await run { try await self[node].storage()!.isDiskFull }
  }

  func snapshotFileCount(of node: NodeID) throws -> Int {
    try self[diskOf: node].list().count { SnapshotName($0.name) != nil }
  }
}
