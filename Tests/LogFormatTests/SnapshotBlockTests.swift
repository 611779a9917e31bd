// SnapshotBlockTests: the state in a snapshot's file comes back as it was written, or not at all.

import LogBuffers
import LogFormat
import Testing

@Suite struct SnapshotBlockTests {
  private static let header = SnapshotHeader(
    group: UID(high: 1, low: 2), uid: UID(high: 3, low: 4), name: SnapshotName(index: 70, term: 6),
    configurationIndex: 12, configuration: Bytes("who belongs to it"))
  /// The first one is smaller as LZ4, the second one is not.
  private static let states = [String(repeating: "a state ", count: 6), "as it is", "and an end"]

  /// The parts of a file: its header, its blocks, its end.
  private static func parts(_ states: [String] = states) -> [Bytes] {
    var encoder = SnapshotEncoder()
    var parts = [encoder.begin(header)]
    for state in states { parts.append(encoder.block(Bytes(state))) }
    return parts + [encoder.finish()]
  }

  private static func file(_ parts: [Bytes]) -> [UInt8] { parts.flatMap(\.array) }

  /// The state in a file, as whoever restores it gets it.
  private func state(in file: [UInt8]) throws -> String {
    let bytes = Bytes(file)
    let header = try SnapshotHeader(decoding: bytes.span)
    let start = max(header.bytes, bytes.count - SnapshotFooter.bytes)
    let end = try SnapshotFooter(decoding: bytes[start..<bytes.count].span, at: start)
    var decoder = SnapshotDecoder(header: bytes[0..<header.bytes].span, footer: end)
    var state = ""
    #expect(decoder.remaining == end.stateBytes)
    while let block = try decoder.block(bytes[decoder.offset..<bytes.count].span) {
      state += block.text
      #expect(decoder.remaining == end.stateBytes - state.utf8.count)
    }
    return state
  }

  @Test func itComesBack() throws {
    #expect(try state(in: Self.file(Self.parts())) == Self.states.joined())
    #expect(try state(in: Self.file(Self.parts([]))) == "")
    #expect(Self.parts()[1].count < Self.states[0].utf8.count, "it is not compressed")
  }

  @Test func everyFlippedBitIsRefused() {
    let sound = Self.file(Self.parts())
    for place in sound.indices {
      for bit in 0..<8 {
        var damaged = sound
        damaged[place] ^= 1 << UInt8(bit)
        #expect(throws: FormatError.self) { try state(in: damaged) }
      }
    }
  }

  @Test func everyShorterLengthIsRefused() {
    let sound = Self.file(Self.parts())
    for count in 0..<sound.count {
      #expect(throws: FormatError.self) { try state(in: Array(sound[..<count])) }
    }
  }

  /// Each block is sound by itself.
  @Test(arguments: [
    [0, 2, 1, 3, 4], [0, 1, 2, 4], [0, 1, 2, 2, 3, 4], [0, 2, 3, 4], [0, 4], [0, 1, 2, 3, 3, 4],
  ])
  func blocksInAnotherOrderAreRefused(_ order: [Int]) {
    let parts = Self.parts()
    #expect(throws: FormatError.self) { try state(in: Self.file(order.map { parts[$0] })) }
  }

  /// One of the same number and size, out of another snapshot.
  @Test func aBlockOfAnotherSnapshotIsRefused() {
    var parts = Self.parts()
    parts[2] = Self.parts([Self.states[0], "as it wa"])[2]
    #expect(throws: FormatError.self) { try state(in: Self.file(parts)) }
  }
}
