// PeerRegistry: whom a node listens to: what it knows of its peers' directories, and of their lives.
//
// What must always hold: whoever is refused gets to know why, and what to do. A directory that was copied
// or restored from a backup has another past than the one that was met: it may have acknowledged what it
// does not have any more, and is not listened to.

package import LogFormat

package struct PeerRegistry: Sendable {
  private struct KnownPeer {
    var id: NodeID
    var incarnation: UID
    var boot: Boot
    /// The latest term in which it spoke.
    var term: Term = 0
  }

  /// One a directory, the one that was met last at the end.
  private var met: [KnownPeer] = []
  /// Whoever can connect can make up directories: the oldest are forgotten.
  private static let metMax = 1024

  package init() {}

  /// Validates a peer's handshake against this node's identity, and records the peer's boot.
  package mutating func meet(_ hello: Hello, own: PeerIdentity) throws(HandshakeError) {
    let other = hello.identity
    guard hello.versions.overlaps(Hello.supportedVersions) else {
      throw .unsupportedVersions(hello.versions)
    }
    guard other.id != own.id else { throw .duplicateID(other.id) }
    if own.isBootstrapped, other.isBootstrapped, own.group != other.group {
      throw .groupMismatch(peer: other.group!, local: own.group!)
    }
    try meet(hello.boots, of: other)
  }

  private mutating func meet(_ boots: [Boot], of other: PeerIdentity) throws(HandshakeError) {
    guard let boot = boots.last else { return }
    guard let i = met.firstIndex(where: { $0.incarnation == other.incarnation }) else {
      met.append(KnownPeer(id: other.id, incarnation: other.incarnation, boot: boot))
      if met.count > Self.metMax { met.removeFirst() }
      return
    }
    let known = met[i].boot
    // One that is older than the list goes back may be behind it.
    guard boots.contains(known) || known.counter < boots[0].counter else {
      throw .divergedBootHistory(lastSeen: known)
    }
    var acquaintance = met.remove(at: i)
    acquaintance.boot = boot
    met.append(acquaintance)
  }

  /// A directory speaks in this term: it is on its disk.
  package mutating func hear(_ term: Term, from incarnation: UID) {
    guard let i = met.lastIndex(where: { $0.incarnation == incarnation }) else { return }
    met[i].term = max(met[i].term, term)
  }

  /// The latest term in which a directory has spoken; 0 if it never did.
  package func heard(from incarnation: UID) -> Term {
    met.last { $0.incarnation == incarnation }?.term ?? 0
  }
}
