package import LogFormat

/// Validates handshakes against the boots that this node has seen from each peer.
///
/// Each handshake lists the peer's recent boots. The peer is rejected if the list should include
/// the boot in which it last connected, but does not. This indicates that its data directory was
/// copied or restored from a backup, so the peer may have lost entries that it acknowledged.
package struct PeerRegistry: Sendable {
  private struct KnownPeer {
    var incarnation: UID
    /// Nil until the peer belongs to a cluster.
    var boot: Boot?
    /// The last boot seen at the peer's configured address. Anyone who can connect to this node can
    /// change `boot`, but not this value.
    var confirmedBoot: Boot?
    /// The highest term received from the peer.
    var term: Term = 0
    /// The highest index that the peer acknowledged in `term`.
    var acknowledgedIndex: LogIndex = 0
    /// The client address in the peer's latest handshake.
    var clientAddress = ""
    /// The supported version in the peer's latest handshake.
    var supportedVersion = 1
    var declinesLeadership = false
  }

  /// One record per incarnation, ordered from the oldest handshake to the newest.
  private var peers: [KnownPeer] = []
  /// The maximum number of records, beyond which the oldest is evicted. Without a limit, a peer
  /// could exhaust memory by announcing a new incarnation in every handshake.
  private static let peersMax = 1024

  package init() {}

  /// Validates a peer's handshake against this node's identity, and records the peer's boot.
  package mutating func admit(_ hello: Hello, local: PeerIdentity) throws(HandshakeError) {
    let peer = hello.identity
    guard hello.versions.overlaps(Hello.supportedVersions) else {
      throw .unsupportedVersions(hello.versions)
    }
    guard peer.id != local.id else { throw .duplicateID(peer.id) }
    if local.isBootstrapped, peer.isBootstrapped, local.group != peer.group {
      throw .groupMismatch(peer: peer.group!, local: local.group!)
    }
    let i = peers.firstIndex { $0.incarnation == peer.incarnation }
    if let i, let lastSeen = peers[i].boot, hello.boots.omits(lastSeen) {
      throw .divergedBootHistory(peer.id, lastSeen: lastSeen)
    }
    var record = i.map { peers.remove(at: $0) } ?? KnownPeer(incarnation: peer.incarnation)
    if let boot = hello.boots.last {
      (record.boot, record.clientAddress) = (boot, hello.clientAddress)
    }
    (record.supportedVersion, record.declinesLeadership) = (
      hello.supportedVersion, hello.declinesLeadership
    )
    peers.append(record)
    if peers.count > Self.peersMax { peers.removeFirst() }
  }

  /// Returns the client address that an incarnation last advertised, or an empty string.
  package func clientAddress(of incarnation: UID) -> String {
    peers.last { $0.incarnation == incarnation }?.clientAddress ?? ""
  }

  /// Returns the version that an incarnation last reported, or nil if it has sent no handshake.
  package func supportedVersion(of incarnation: UID) -> Int? {
    peers.last { $0.incarnation == incarnation }?.supportedVersion
  }

  /// Returns whether the latest handshake of an incarnation declined leadership.
  package func declinesLeadership(_ incarnation: UID) -> Bool {
    peers.last { $0.incarnation == incarnation }?.declinesLeadership ?? false
  }

  /// Records the boot in an admitted reply that came from the peer's configured address.
  package mutating func confirmBoot(of hello: Hello) {
    guard let boot = hello.boots.last,
      let i = peers.firstIndex(where: { $0.incarnation == hello.identity.incarnation })
    else { return }
    peers[i].confirmedBoot = boot
  }

  /// Returns whether a handshake lacks the sender's last confirmed boot.
  package func isRolledBack(_ hello: Hello) -> Bool {
    let peer = peers.first { $0.incarnation == hello.identity.incarnation }
    return peer?.confirmedBoot.map(hello.boots.omits) ?? false
  }

  /// Returns whether a handshake lacks the sender's last boot, and only an unconfirmed one.
  package func isSuspect(_ hello: Hello) -> Bool {
    let peer = peers.first { $0.incarnation == hello.identity.incarnation }
    return peer?.boot.map(hello.boots.omits) == true && !isRolledBack(hello)
  }

  /// Records the term of a message from a peer, if it is the highest so far. The peer must have
  /// persisted this term before sending the message.
  package mutating func recordTerm(
    _ term: Term, acknowledging index: LogIndex = 0, from incarnation: UID
  ) {
    guard let i = peers.lastIndex(where: { $0.incarnation == incarnation }) else { return }
    if term > peers[i].term { (peers[i].term, peers[i].acknowledgedIndex) = (term, 0) }
    if term == peers[i].term, index > peers[i].acknowledgedIndex {
      peers[i].acknowledgedIndex = index
    }
  }

  /// Returns the highest index that an incarnation acknowledged in its observed term.
  ///
  /// Unlike the leader's progress, this survives stepping down. That matters when the only
  /// up-to-date follower is stopped and rolled back, because the leader may lose its quorum before
  /// the follower returns.
  package func acknowledgedIndex(from incarnation: UID) -> LogIndex {
    peers.last { $0.incarnation == incarnation }?.acknowledgedIndex ?? 0
  }

  /// Returns the highest term received from an incarnation, or 0 if none is recorded.
  package func observedTerm(from incarnation: UID) -> Term {
    peers.last { $0.incarnation == incarnation }?.term ?? 0
  }
}

extension [Boot] {
  /// Returns whether this history should contain `boot` but does not. A handshake lists only recent
  /// boots, so a boot that is older than all of them cannot be checked.
  fileprivate func omits(_ boot: Boot) -> Bool {
    guard let first else { return false }
    return boot.counter >= first.counter && !contains(boot)
  }
}
