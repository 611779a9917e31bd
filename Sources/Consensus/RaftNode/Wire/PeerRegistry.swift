package import LogFormat

/// Validates handshakes against the boots that this node has seen from each peer.
///
/// A data directory that was copied or restored from a backup has a different boot history. Such a
/// peer is rejected, because it may have lost entries that it acknowledged.
package struct PeerRegistry: Sendable {
  private struct KnownPeer {
    var id: NodeID
    var incarnation: UID
    var boot: Boot
    /// The highest term received from the peer.
    var term: Term = 0
  }

  /// One record per incarnation, ordered from the oldest handshake to the newest.
  private var met: [KnownPeer] = []
  /// Bounds memory, because any peer that can connect can invent incarnations.
  private static let metMax = 1024

  package init() {}

  /// Validates a peer's handshake against this node's identity, and records the peer's boot.
  package mutating func meet(_ hello: Hello, own: PeerIdentity) throws(HandshakeError) {
    let peer = hello.identity
    guard hello.versions.overlaps(Hello.supportedVersions) else {
      throw .unsupportedVersions(hello.versions)
    }
    guard peer.id != own.id else { throw .duplicateID(peer.id) }
    if own.isBootstrapped, peer.isBootstrapped, own.group != peer.group {
      throw .groupMismatch(peer: peer.group!, local: own.group!)
    }
    try meet(hello.boots, of: peer)
  }

  private mutating func meet(_ boots: [Boot], of peer: PeerIdentity) throws(HandshakeError) {
    guard let boot = boots.last else { return }
    guard let i = met.firstIndex(where: { $0.incarnation == peer.incarnation }) else {
      met.append(KnownPeer(id: peer.id, incarnation: peer.incarnation, boot: boot))
      if met.count > Self.metMax { met.removeFirst() }
      return
    }
    let lastSeen = met[i].boot
    // A handshake lists only recent boots, so a boot that predates them cannot be checked.
    guard boots.contains(lastSeen) || lastSeen.counter < boots[0].counter else {
      throw .divergedBootHistory(lastSeen: lastSeen)
    }
    var record = met.remove(at: i)
    record.boot = boot
    met.append(record)
  }

  /// Records a term that a peer has sent, and must therefore have persisted.
  package mutating func hear(_ term: Term, from incarnation: UID) {
    guard let i = met.lastIndex(where: { $0.incarnation == incarnation }) else { return }
    met[i].term = max(met[i].term, term)
  }

  /// Returns the highest term received from an incarnation, or 0 if none is recorded.
  package func heard(from incarnation: UID) -> Term {
    met.last { $0.incarnation == incarnation }?.term ?? 0
  }
}
