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

  var hasSmallerDisk: Bool { layout == .oneSmaller }
  var hasLargerDisk: Bool { layout == .oneLarger }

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
    var characters = [UInt8](repeating: 0, count: bytes + 8)
    var span = characters.mutableSpan
    for start in stride(from: 0, to: bytes, by: 8) {
      let bits = next() & 0x3F3F_3F3F_3F3F_3F3F + 0x3030_3030_3030_3030
      for i in 0..<8 { span[start + i] = UInt8(truncatingIfNeeded: bits &>> (8 * i)) }
    }
    return String(decoding: characters[..<bytes], as: UTF8.self)
  }
}
