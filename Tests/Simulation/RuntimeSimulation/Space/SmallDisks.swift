import LogFormat
import RaftLog

/// The limits of the nodes in a run on small disks. Sizes are an eighth of those in production.
struct SmallDisks: Sendable {
  private enum Layout { case equal, oneLarger, oneSmaller }

  /// The lowest limit of any quorum.
  let bytes: Int
  let isQuota: Bool
  private let layout: Layout
  private let exception: NodeID

  static let stepBytes = 128 << 10

  init(nodes: Int, _ random: inout SplitMix64) {
    // Pages do not shrink, so moving the records of 24 steps adds as much padding as 64 in production.
    (bytes, isQuota) = (random.pick([16, 20, 24]) * Self.stepBytes, random.oneIn(2))
    layout = nodes < 3 ? .equal : random.pick([.equal, .equal, .oneLarger, .oneSmaller])
    exception = NodeID(1 + random.next(below: nodes))
  }

  /// Whether a node is outside of every quorum that the cluster needs, and may run out of space.
  func isSmaller(_ node: NodeID) -> Bool { layout == .oneSmaller && node == exception }

  /// Returns the capacity of a node's disk. An operator enlarges a smaller disk in the end.
  func capacity(of node: NodeID, isEnlarged: Bool) -> Int? {
    if isSmaller(node), !isEnlarged { return bytes / 2 }
    return isQuota ? nil : limit(of: node)
  }

  private func limit(of node: NodeID) -> Int {
    layout == .oneLarger && node == exception ? 16 * bytes : bytes
  }

  func configure(_ configuration: inout NodeConfiguration) {
    configuration.options.engine.bytesMax = isQuota ? limit(of: configuration.id) : nil
    configuration.options.engine.segmentBytes = 8 << 20
    configuration.options.engine.initialSegmentBytes = Self.stepBytes
    configuration.options.engine.batchBytesMax = Self.stepBytes
    configuration.options.engine.reserveBytes = 64 << 10
    configuration.options.raft.messageBytesMax = 1 << 20
    configuration.options.raft.uncommittedBytesMax = 8 << 20
    configuration.options.raft.chunkBytes = 64 << 10
  }
}

extension SplitMix64 {
  /// Returns text that LZ4 cannot compress.
  mutating func text(bytes: Int) -> String {
    var bits: UInt64 = 0
    let characters = (0..<bytes).map { i in
      bits = i % 8 == 0 ? next() : bits >> 8
      return 48 + UInt8(bits & 63)
    }
    return String(decoding: characters, as: UTF8.self)
  }
}
