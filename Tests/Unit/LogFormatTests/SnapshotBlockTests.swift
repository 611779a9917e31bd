import LogBuffers
import LogFormat
import Testing

@Suite struct SnapshotBlockTests {
  private static let header = SnapshotHeader(
    group: UID(high: 1, low: 2), uid: UID(high: 3, low: 4), name: SnapshotName(index: 70, term: 6),
    configurationIndex: 12, configuration: Bytes("who belongs to it"))
  /// The contents of three blocks. Only the first is compressible.
  private static let states = [String(repeating: "a state ", count: 6), "as it is", "and an end"]

  /// Returns the encoded header, blocks and footer of a snapshot file.
  private static func parts(_ states: [String] = states) -> [Bytes] {
    var encoder = SnapshotEncoder()
    var parts = [encoder.begin(header)]
    for state in states { parts.append(encoder.block(Bytes(state))) }
    return parts + [encoder.finish()]
  }

  private static func file(_ parts: [Bytes]) -> [UInt8] { parts.flatMap(\.array) }

  /// Decodes a snapshot file and returns the concatenated contents of its blocks.
  private func state(in file: [UInt8]) throws -> String {
    let bytes = Bytes(file)
    let header = try SnapshotHeader(decoding: bytes.span)
    let start = max(header.bytes, bytes.count - SnapshotFooter.bytes)
    let footer = try SnapshotFooter(decoding: bytes[start..<bytes.count].span, at: start)
    var decoder = SnapshotDecoder(header: bytes[0..<header.bytes].span, footer: footer)
    var state = ""
    #expect(decoder.remaining == footer.stateBytes)
    while let block = try decoder.block(bytes[decoder.offset..<bytes.count].span) {
      state += block.text
      #expect(decoder.remaining == footer.stateBytes - state.utf8.count)
    }
    return state
  }

  @Test func snapshotRoundTrips() throws {
    #expect(try state(in: Self.file(Self.parts())) == Self.states.joined())
    #expect(try state(in: Self.file(Self.parts([]))) == "")
    #expect(Self.parts()[1].count < Self.states[0].utf8.count, "the block should be compressed")
  }

  @Test func bitFlipsInSnapshotAreDetected() {
    let valid = Self.file(Self.parts())
    for offset in valid.indices {
      for bit in 0..<8 {
        var corrupt = valid
        corrupt[offset] ^= 1 << UInt8(bit)
        #expect(throws: FormatError.self) { try state(in: corrupt) }
      }
    }
  }

  @Test func truncatedSnapshotIsRejected() {
    let valid = Self.file(Self.parts())
    for count in 0..<valid.count {
      #expect(throws: FormatError.self) { try state(in: Array(valid[..<count])) }
    }
  }

  /// Every block has a valid checksum, so the decoder must also verify the sequence of blocks.
  @Test(arguments: [
    [0, 2, 1, 3, 4], [0, 1, 2, 4], [0, 1, 2, 2, 3, 4], [0, 2, 3, 4], [0, 4], [0, 1, 2, 3, 3, 4],
  ])
  func reorderedMissingOrDuplicateBlocksAreRejected(_ order: [Int]) {
    let parts = Self.parts()
    #expect(throws: FormatError.self) { try state(in: Self.file(order.map { parts[$0] })) }
  }

  /// The decoder rejects a block from another snapshot, even if it has the same number and size as
  /// the original block.
  @Test func blockFromAnotherSnapshotIsRejected() {
    var parts = Self.parts()
    parts[2] = Self.parts([Self.states[0], "as it wa"])[2]
    #expect(throws: FormatError.self) { try state(in: Self.file(parts)) }
  }
}
