import LogBuffers
import LogFormat
import RaftLog
import TestSupport
import Testing

@Suite struct HostLinkTests {
  private static let boots = [UID(high: 1, low: 1), UID(high: 2, low: 2)]
  private var links = boots.map(HostLink.init)

  init() throws {
    for i in 0..<2 { links[i].didConnect(to: Self.boots[1 - i], roundTrip: .milliseconds(100)) }
    _ = try settle()
  }

  /// Delivers what one side may send without an acknowledgement.
  private mutating func deliver(from i: Int) throws -> [GroupFrame] {
    var frames: [GroupFrame] = []
    while let message = links[i].nextMessage(load: .init()) {
      frames += try links[1 - i].receive(message, from: Self.boots[i])
    }
    return frames.filter { $0.kind != .progress }
  }

  private mutating func settle() throws -> [GroupFrame] {
    try (0..<100).flatMap { try deliver(from: $0 % 2) }
  }

  @discardableResult
  private mutating func send(bytes: Int, in group: UInt64) -> GroupFrame? {
    let frame = GroupFrame(
      .packet, group: group, session: 1, Bytes([UInt8](repeating: UInt8(group), count: bytes)))
    return links[0].enqueue(frame) ? frame : nil
  }

  @Test mutating func heartbeatOvertakesOnlyTheFramesOfOtherGroups() throws {
    let (file, own) = (send(bytes: 2 << 20, in: 1), send(bytes: 10, in: 1))
    #expect(try deliver(from: 0) == [])
    let (other, entries) = (send(bytes: 10, in: 2), send(bytes: 200_000, in: 3))
    #expect(try deliver(from: 0) == [other])
    #expect(try settle() == [entries, file, own])
  }

  @Test mutating func overloadedGroupLosesOnlyItsOwnPackets() {
    let accepted = (0..<20).compactMap { _ in send(bytes: 1 << 20, in: 1) }
    #expect(accepted.count == 16)
    #expect(send(bytes: 1 << 20, in: 2) != nil)
  }

  @Test mutating func lostMessageBeginsANewEpochOnBothSides() throws {
    let epoch = try #require(links[0].openEpoch)
    send(bytes: 10, in: 1)
    _ = links[0].nextMessage(load: .init())
    send(bytes: 20, in: 1)
    #expect(try settle() == [])
    #expect(links.map(\.openEpoch) == [epoch + 1, epoch + 1])
  }

  @Test mutating func linkThatWorksInOneDirectionIsDownOnBothSides() throws {
    for _ in 0...HostLink.silentTicksMax {
      for i in 0..<2 { links[i].tick() }
      _ = try deliver(from: 0)
    }
    #expect(links.map(\.openEpoch) == [nil, nil])
  }

  @Test mutating func damagedMessageYieldsAtMostItsOwnBytes() throws {
    for group in UInt64(1)...3 { send(bytes: 5, in: group) }
    let message = links[0].nextMessage(load: .init())!
    for offset in 0..<message.count {
      for damaged in [message.flipped(at: offset), message[0..<offset]] {
        var link = links[1]
        let frames = (try? link.receive(damaged, from: Self.boots[0])) ?? []
        #expect(frames.reduce(0) { $0 + $1.payload.count } <= damaged.count)
      }
    }
  }
}
