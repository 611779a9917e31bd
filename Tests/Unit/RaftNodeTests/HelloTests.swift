import LogBuffers
import LogFormat
import RaftNode
import Testing

/// Tests the encoding and validation of the peer handshake.
@Suite struct HelloTests {
  private let group = UID(high: 5, low: 6)

  private func hello(
    _ id: NodeID = 2, group: UID? = nil, isBootstrapped: Bool = true,
    boots: ClosedRange<UInt64> = 1...3,
    lastBootVariant: UInt64 = 0
  ) -> Hello {
    Hello(
      PeerIdentity(
        id: id, incarnation: UID(high: 9, low: id), group: group ?? self.group,
        isBootstrapped: isBootstrapped),
      boots: boots.map {
        Boot(counter: $0, random: $0 * 7 + ($0 == boots.upperBound ? lastBootVariant : 0))
      })
  }

  private var localIdentity: PeerIdentity {
    PeerIdentity(id: 1, incarnation: UID(high: 9, low: 1), group: group, isBootstrapped: true)
  }

  @Test func helloRoundTripsAndRejectsCorruption() throws {
    var withAddress = hello()
    withAddress.address = "node-1.example:7001"
    withAddress.clientAddress = "[::1]:6379"
    let withoutGroup = Hello(PeerIdentity(id: 4, incarnation: UID(high: 1, low: 2)))
    var withTerm = hello()
    withTerm.observedTerm = 12
    withTerm.acknowledgedIndex = 34
    withTerm.excludingConfiguration = 56
    withTerm.committedConfiguration = 57
    withTerm.stateBytesMax = 78
    withTerm.clusterName = ClusterName("shard é")
    withTerm.supportedVersion = 90
    withTerm.clock = LogTime(milliseconds: 1 << 41)
    withTerm.requestTime = 1 << 33
    withTerm.declinesLeadership = true
    withTerm.isRecipientRolledBack = true
    for hello in [
      hello(), hello(isBootstrapped: false, boots: 1...16), withoutGroup, withTerm, withAddress,
    ] {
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

  @Test func handshakeRejectsIncompatiblePeers() throws {
    var registry = PeerRegistry()
    try registry.admit(hello(), local: localIdentity)
    #expect(throws: HandshakeError.duplicateID(1)) {
      try registry.admit(hello(1), local: localIdentity)
    }
    let foreign = hello(3, group: UID(high: 0, low: 1))
    #expect(throws: HandshakeError.groupMismatch(peer: UID(high: 0, low: 1), local: group)) {
      try registry.admit(foreign, local: localIdentity)
    }
    try registry.admit(
      hello(3, group: UID(high: 0, low: 1), isBootstrapped: false), local: localIdentity)
    var newer = hello()
    newer.versions = 98...99
    #expect(throws: HandshakeError.unsupportedVersions(98...99)) {
      try registry.admit(newer, local: localIdentity)
    }
  }

  /// A peer is rejected if its boot history lacks the boot in which it was last seen. This happens
  /// if its data directory was copied or restored from a backup.
  @Test func handshakeRejectsDivergedBootHistory() throws {
    var registry = PeerRegistry()
    try registry.admit(hello(boots: 1...5), local: localIdentity)
    try registry.admit(hello(boots: 1...5), local: localIdentity)
    try registry.admit(hello(boots: 1...6), local: localIdentity)
    let peer = hello(boots: 1...6).identity.id
    let lastSeen = try #require(hello(boots: 1...6).boots.last)
    #expect(throws: HandshakeError.divergedBootHistory(peer, lastSeen: lastSeen)) {
      try registry.admit(hello(boots: 1...5), local: localIdentity)
    }
    #expect(throws: HandshakeError.divergedBootHistory(peer, lastSeen: lastSeen)) {
      try registry.admit(hello(boots: 1...6, lastBootVariant: 1), local: localIdentity)
    }
    // The peer is accepted if it has restarted so often that its history starts after `lastSeen`.
    try registry.admit(hello(boots: 8...23), local: localIdentity)
  }

  /// Anyone can claim a boot on an inbound connection. That must not make the real peer save a loss
  /// record.
  @Test func onlyConfirmedBootProvesRollback() throws {
    var registry = PeerRegistry()
    try registry.admit(hello(boots: 1...5), local: localIdentity)
    registry.confirmBoot(of: hello(boots: 1...5))
    try registry.admit(hello(boots: 1...6), local: localIdentity)
    #expect(!registry.isRolledBack(hello(boots: 1...5)))
    #expect(!registry.isRolledBack(hello(boots: 8...23)))
    #expect(registry.isRolledBack(hello(boots: 1...4)))
    #expect(registry.isRolledBack(hello(boots: 1...5, lastBootVariant: 1)))
  }

  /// The registry keeps the highest term received from each incarnation. The handshake reports this
  /// term back to the peer, so that the peer can detect that its hard state is stale.
  @Test func registryTracksHighestTermPerIncarnation() throws {
    var registry = PeerRegistry()
    let incarnation = hello().identity.incarnation
    #expect(registry.observedTerm(from: incarnation) == 0)
    try registry.admit(hello(), local: localIdentity)
    registry.recordTerm(7, from: incarnation)
    registry.recordTerm(5, from: incarnation)
    try registry.admit(hello(boots: 1...4), local: localIdentity)
    #expect(registry.observedTerm(from: incarnation) == 7)
    #expect(registry.observedTerm(from: UID(high: 8, low: 8)) == 0)
  }
}
