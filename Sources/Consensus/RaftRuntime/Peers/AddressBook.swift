package import LogFormat
package import Raft
package import RaftNode

/// Determines which peers a node connects to, and their candidate addresses.
///
/// The node connects to:
/// - The members of its configuration, or the peers in the startup options until it knows other voters.
///   They can tell an old copy of a sole voter that it was rolled back.
/// - The members of the previous configuration, until the new configuration is committed.
/// - The peers that have connected to this node. Each connection carries packets in one direction,
///   so the node needs its own connection to reply.
///
/// Addresses come from the log, from handshakes and from the startup options. All are candidates,
/// because any of them may be stale. If several incarnations claim a member's ID, the node connects
/// to the incarnation in the configuration. See `expectedIncarnation` for an exception.
package struct AddressBook {
  /// A peer that has completed a handshake on an inbound connection.
  private struct InboundPeer {
    var address: PeerAddress
    var incarnation: UID
    var lastEntry: LogPosition
    /// Whether it may know a later configuration, because this node's log is older or damaged.
    var isAhead: Bool
    var isConnected = true
  }

  /// The destination of an outbound connection.
  fileprivate struct Target: Equatable {
    /// The expected incarnation, or nil if only an address is known.
    var incarnation: UID?
    var addresses: [PeerAddress]
  }

  private let localID: NodeID
  /// The addresses from the startup options.
  private let hints: [PeerAddress]
  private var members: [NodeID: Member] = [:]
  private var hasKnownOthers = false
  private var inboundPeers: [InboundPeer] = []
  /// The maximum number of inbound peers to track, which is more than a typical cluster has. The
  /// limit bounds memory, because any peer that can connect can invent identities.
  private static let inboundPeersMax = 64
  private var leader: NodeID?
  /// See `preferConfigured`.
  private var refusedBoots: [NodeID: Boot] = [:]
  /// The index of the configuration entry from which `members` was taken.
  private var configurationIndex: LogIndex?
  private var isConfigurationCommitted = false
  /// The targets as of the last call of `takeChanges`.
  private var targets: [NodeID: Target] = [:]
  /// The incarnations that sent a handshake since the last call of `takeChanges`. They are known to
  /// be up, so they are dialed without waiting for the reconnect backoff.
  private var recentHandshakes: Set<UID> = []

  package init(of id: NodeID, hints: [PeerAddress]) {
    self.localID = id
    self.hints = hints
  }

  // MARK: Updates

  /// Returns true if the configuration at `index` and its commit status are already recorded.
  package func isUpToDate(_ index: LogIndex, commit: LogIndex) -> Bool {
    self.configurationIndex == index && (isConfigurationCommitted || commit < index)
  }

  /// Returns whether a peer that this node already dials has become a member.
  @discardableResult
  package mutating func update(_ entry: ConfigurationEntry, commit: LogIndex) -> Bool {
    var next = Dictionary(uniqueKeysWithValues: entry.configuration.members.map { ($0.id, $0) })
    isConfigurationCommitted = entry.index <= commit
    // Keep departing members until their removal commits, which may need their acknowledgements.
    if !isConfigurationCommitted { next.merge(members) { new, _ in new } }
    let addsTarget = next.keys.contains { members[$0] == nil && targets[$0] != nil }
    members = next
    hasKnownOthers =
      hasKnownOthers || next.values.contains { $0.id != localID && $0.suffrage.votes }
    // An empty configuration can be replaced by the initial configuration, which also has index 0.
    configurationIndex = next.isEmpty ? nil : entry.index
    pruneInboundPeers()
    return addsTarget
  }

  /// Records the address that a node of this cluster advertised in an inbound handshake.
  package mutating func recordHandshake(
    from peer: PeerIdentity, at address: String, lastEntry: LogPosition = LogPosition(),
    isAhead: Bool = false
  ) {
    guard let advertised = PeerAddress("\(peer.id)=\(address)") else { return }
    let inbound = InboundPeer(
      address: advertised, incarnation: peer.incarnation, lastEntry: lastEntry, isAhead: isAhead)
    // Update a known peer in place. `expectedIncarnation` prefers the last peer in the list, so
    // moving the peer to the end would let two nodes that claim the same ID displace each other,
    // and force a reconnect, with every handshake.
    if let i = inboundPeers.firstIndex(where: { $0.incarnation == peer.incarnation }) {
      inboundPeers[i] = inbound
    } else if inboundPeers.count < Self.inboundPeersMax {
      inboundPeers.append(inbound)
    } else {
      return
    }
    recentHandshakes.insert(peer.incarnation)
  }

  package mutating func setLeader(_ leader: NodeID?) { self.leader = leader }

  /// Records that the last inbound connection from an incarnation has closed.
  package mutating func recordDisconnect(_ incarnation: UID) {
    for i in inboundPeers.indices where inboundPeers[i].incarnation == incarnation {
      inboundPeers[i].isConnected = false
    }
    pruneInboundPeers()
  }

  /// Forgets the inbound peers that have disconnected and are not members. A disconnected member is
  /// kept, because the address that it last advertised is still a candidate for reconnecting.
  private mutating func pruneInboundPeers() {
    inboundPeers.removeAll {
      !$0.isConnected && members[$0.address.id]?.incarnation != $0.incarnation
    }
  }

  // MARK: Outbound connections

  /// Returns the outbound connections to close, and those to open or update, since the last call.
  ///
  /// The caller must process `disconnect` before `connect`, because a peer can appear in both. Each
  /// element of `connect` lists one peer's candidate addresses, in order of preference.
  package mutating func takeChanges() -> (disconnect: [NodeID], connect: [[PeerAddress]]) {
    var wanted: [NodeID: Target] = [:]
    let known = Set(members.keys).union(inboundPeers.map(\.address.id))
      .union(members.isEmpty || !hasKnownOthers ? hints.map(\.id) : [])
    for peer in known where peer != localID {
      let incarnation = expectedIncarnation(of: peer)
      let addresses = candidateAddresses(of: peer, incarnation)
      if !addresses.isEmpty {
        wanted[peer] = Target(incarnation: incarnation, addresses: addresses)
      }
    }
    defer { (targets, recentHandshakes) = (wanted, []) }
    return (
      targets.filter { $0.value.isInvalidated(by: wanted[$0.key]) }.keys.sorted(),
      wanted.filter { targets[$0.key] != $0.value || hasRecentHandshake($0.value) }
        .sorted { $0.key < $1.key }.map(\.value.addresses)
    )
  }

  private func hasRecentHandshake(_ target: Target) -> Bool {
    target.incarnation.map(recentHandshakes.contains) ?? false
  }

  /// Returns the incarnation that the node with ID `peer` must have, or nil if it is unknown.
  ///
  /// It is the connected incarnation with the newest log, if it may know a later configuration. This
  /// does not apply to a member while another node leads, because that member then needs no replies.
  ///
  /// Otherwise the incarnation comes from the configuration. For a non-member, or a leader whose
  /// configured incarnation is not connected, it comes from the last peer that has connected.
  private func expectedIncarnation(of peer: NodeID) -> UID? {
    let connected = inboundPeers.filter { $0.address.id == peer && $0.isConnected }
    let member = members[peer]?.incarnation
    if member != nil, let leader, leader != peer { return member }
    if let newest = connected.max(by: { $0.lastEntry < $1.lastEntry }), newest.isAhead {
      return newest.incarnation
    }
    if member != nil, leader == nil || connected.contains(where: { $0.incarnation == member }) {
      return member
    }
    return connected.last?.incarnation ?? member
  }

  private func candidateAddresses(of peer: NodeID, _ incarnation: UID?) -> [PeerAddress] {
    var addresses: [PeerAddress] = []
    let advertised = inboundPeers.last { $0.address.id == peer && $0.incarnation == incarnation }?
      .address
    for address in [addressInLog(peer), advertised] + hints.filter({ $0.id == peer }) {
      if let address, !addresses.contains(address) { addresses.append(address) }
    }
    return addresses
  }

  private func addressInLog(_ peer: NodeID) -> PeerAddress? {
    members[peer].flatMap { PeerAddress("\(peer)=\($0.address)") }
  }

  // MARK: Validation

  /// Checks that a peer has the incarnation that is expected for its ID.
  package func validateIncarnation(of peer: PeerIdentity) throws(HandshakeError) {
    if let expected = expectedIncarnation(of: peer.id), expected != peer.incarnation {
      throw .incarnationMismatch(peer.id)
    }
  }

  /// Refuses an advertised address once per boot of the peer, so that the link tries the configured
  /// ones while the peer is known to run. Reports of a rollback count only from those.
  package mutating func preferConfigured(to address: PeerAddress, boot: Boot?)
    throws(HandshakeError)
  {
    let peer = address.id
    guard !isConfigured(address), members[peer] != nil || hints.contains(where: { $0.id == peer }),
      let boot, refusedBoots.updateValue(boot, forKey: peer) != boot
    else { return }
    throw .unconfiguredAddress(peer)
  }

  /// Returns true if the address comes from the log or the options, rather than only a handshake.
  package func isConfigured(_ address: PeerAddress) -> Bool {
    addressInLog(address.id) == address || hints.contains(address)
  }
}

extension AddressBook.Target {
  /// Returns true if the peer is no longer needed, or its ID now belongs to another incarnation.
  fileprivate func isInvalidated(by next: AddressBook.Target?) -> Bool {
    guard let next else { return true }
    return incarnation != nil && next.incarnation != nil && incarnation != next.incarnation
  }
}
