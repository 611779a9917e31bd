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

  /// Looks at a greeting.
  ///
  /// - Parameters:
  ///   - hello: what the peer says of itself.
  ///   - own: how this node stands.
  /// - Returns: why whoever speaks is not listened to; nil if it is.
  package mutating func meet(_ hello: Hello, own: PeerIdentity) -> String? {
    let other = hello.announcement
    guard hello.versions.overlaps(Hello.versionsSpoken) else {
      return "it speaks versions \(hello.versions) of the protocol, and this node "
        + "\(Hello.versionsSpoken): upgrade the older program first"
    }
    guard other.id != own.id else {
      return
        "it is node \(other.id), and so is this one: give each node an id and a directory of its own"
    }
    if own.isFormed, other.isFormed, own.group != other.group {
      return
        "it belongs to group \(other.group!), and this node to \(own.group!): check the addresses"
    }
    return meet(hello.boots, of: other)
  }

  private mutating func meet(_ boots: [Boot], of other: PeerIdentity) -> String? {
    guard let boot = boots.last else { return nil }
    guard let i = met.firstIndex(where: { $0.incarnation == other.incarnation }) else {
      met.append(KnownPeer(id: other.id, incarnation: other.incarnation, boot: boot))
      if met.count > Self.metMax { met.removeFirst() }
      return nil
    }
    let known = met[i].boot
    // One that is older than the list goes back may be behind it.
    guard boots.contains(known) || known.counter < boots[0].counter else {
      return
        "its directory does not know the life in which it was met last (boot \(known.counter)): it "
        + "was copied, or restored from a backup. Replace this member with an empty directory"
    }
    var acquaintance = met.remove(at: i)
    acquaintance.boot = boot
    met.append(acquaintance)
    return nil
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
