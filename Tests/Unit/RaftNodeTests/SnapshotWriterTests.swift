import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

@Suite struct SnapshotWriterTests {
  private static let group = UID(high: 1, low: 2)

  private static func header() throws -> SnapshotHeader {
    let members = try Configuration([Member(id: 1, incarnation: UID(high: 3, low: 4))])
    return SnapshotHeader(
      group: group, uid: UID(high: 5, low: 6), name: SnapshotName(index: 7, term: 1),
      configurationIndex: 0, configuration: members.encoded)
  }

  /// Returns incompressible bytes.
  private static func randomBytes(_ count: Int) -> Bytes {
    var random = SplitMix64(seed: 9)
    var writer = ByteWriter(capacity: count)
    while writer.count < count { writer.u8(UInt8(truncatingIfNeeded: random.next())) }
    return writer.finish()
  }

  /// Every write starts at a page boundary, and all but the last cover whole pages. Such writes can
  /// bypass the page cache, where dirty snapshot pages would delay log syncs.
  @Test(arguments: [0, 100, 5000, 700_000, 1_048_576])
  func snapshotIsWrittenInPageAlignedChunks(_ bytes: Int) throws {
    let state = Self.randomBytes(bytes)
    var writer = SnapshotWriter()
    var steps = writer.begin(try Self.header())
    for start in stride(from: 0, to: bytes, by: SnapshotEncoder.blockBytes) {
      steps += writer.add(state[start..<min(start + SnapshotEncoder.blockBytes, bytes)])
    }
    steps += writer.finish()
    var end = 0
    for step in steps {
      guard case .write(_, let chunk, let offset, _) = step else { continue }
      #expect(offset == end && offset % Layout.page == 0)
      #expect(chunk.count % Layout.page == 0 || offset + chunk.count == writer.bytes)
      // The chunk size bounds how much state the writer buffers.
      #expect(chunk.count <= 3 * SnapshotEncoder.blockBytes)
      end += chunk.count
    }
    #expect(end == writer.bytes)
    let disk = SimulatedDisk()
    var executor = DiskExecutor(directory: disk)
    try executor.run(steps)
    let file = try SnapshotFile(SnapshotWriter.temporaryFileName, group: Self.group, in: disk)
    var blocks = file.stateReader
    var read = ByteWriter(capacity: bytes)
    while let block = try blocks.next() { read.bytes(block.span) }
    #expect(read.finish() == state)
  }
}
