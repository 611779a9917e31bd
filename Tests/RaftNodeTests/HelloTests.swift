// HelloTests: who is greeted, who is refused, and why.

import LogBuffers
import LogFormat
import RaftNode
import Testing

@Suite struct HelloTests {
  private let group = UID(high: 5, low: 6)

  private func hello(
    _ id: NodeID = 2, group: UID? = nil, isFormed: Bool = true, boots: ClosedRange<UInt64> = 1...3,
    copy: UInt64 = 0
  ) -> Hello {
    Hello(
      PeerIdentity(
        id: id, incarnation: UID(high: 9, low: id), group: group ?? self.group,
        isBootstrapped: isFormed),
      boots: boots.map { Boot(counter: $0, random: $0 * 7 + ($0 == boots.upperBound ? copy : 0)) })
  }

  private var own: PeerIdentity {
    PeerIdentity(id: 1, incarnation: UID(high: 9, low: 1), group: group, isBootstrapped: true)
  }

  @Test func whatIsSaidIsWhatIsHeard() throws {
    var placed = hello()
    placed.address = "node-1.example:7001"
    let stranger = Hello(PeerIdentity(id: 4, incarnation: UID(high: 1, low: 2)))
    var knowing = hello()
    knowing.observedTerm = 12
    for hello in [hello(), hello(isFormed: false, boots: 1...16), stranger, knowing, placed] {
      let bytes = hello.encoded
      #expect(try Hello(decoding: bytes.span) == hello)
      #expect(bytes.count <= Hello.bytesMax)
      for length in 0..<bytes.count {
        #expect((try? Hello(decoding: bytes[0..<length].span)) == nil)
      }
      for i in 0..<bytes.count * 8 {
        var flipped = bytes.array
        flipped[i / 8] ^= 1 << UInt8(i % 8)
        #expect((try? Hello(decoding: Bytes(flipped).span)) == nil)
      }
    }
  }

  @Test func whoBelongsElsewhereIsRefused() throws {
    var book = PeerRegistry()
    try book.meet(hello(), own: own)
    #expect(throws: HandshakeError.duplicateID(1)) { try book.meet(hello(1), own: own) }
    let foreign = hello(3, group: UID(high: 0, low: 1))
    #expect(throws: HandshakeError.groupMismatch(peer: UID(high: 0, low: 1), local: group)) {
      try book.meet(foreign, own: own)
    }
    try book.meet(hello(3, group: UID(high: 0, low: 1), isFormed: false), own: own)
    var newer = hello()
    newer.versions = 2...3
    #expect(throws: HandshakeError.unsupportedVersions(2...3)) { try book.meet(newer, own: own) }
  }

  /// A directory that was copied, or restored from a backup, has another past than the one that was met.
  @Test func aCopyIsRefused() throws {
    var book = PeerRegistry()
    try book.meet(hello(boots: 1...5), own: own)
    try book.meet(hello(boots: 1...5), own: own)
    try book.meet(hello(boots: 1...6), own: own)
    let lastSeen = try #require(hello(boots: 1...6).boots.last)
    #expect(throws: HandshakeError.divergedBootHistory(lastSeen: lastSeen)) {
      try book.meet(hello(boots: 1...5), own: own)
    }
    #expect(throws: HandshakeError.divergedBootHistory(lastSeen: lastSeen)) {
      try book.meet(hello(boots: 1...6, copy: 1), own: own)
    }
    // The peer has restarted so often that its history no longer reaches back to that boot.
    try book.meet(hello(boots: 8...23), own: own)
  }

  /// A directory whose vote is not what it was is told so by whoever heard it in a later term.
  @Test func theLatestTermIsRemembered() throws {
    var book = PeerRegistry()
    let incarnation = hello().identity.incarnation
    #expect(book.heard(from: incarnation) == 0)
    try book.meet(hello(), own: own)
    book.hear(7, from: incarnation)
    book.hear(5, from: incarnation)
    try book.meet(hello(boots: 1...4), own: own)
    #expect(book.heard(from: incarnation) == 7)
    #expect(book.heard(from: UID(high: 8, low: 8)) == 0)
  }
}
