package import LogFormat
package import Raft
package import RaftNode

/// Determines which peers a node connects to, and their candidate addresses.
///
/// The node connects to all members, to the previous members until the new configuration is
/// committed, and to every peer with an inbound connection, because replies need an outbound
/// connection.
///
/// Addresses come from the log, from handshakes and from the startup options. All are tried,
/// because any of them may be stale. A member's ID refers to the incarnation in the configuration,
/// not to another node that used or claims that ID; `expectedIncarnation` has the one exception.
package struct AddressBook {
  /// A peer that has completed a handshake on an inbound connection.
  private struct Caller {
    var place: PeerAddress
    var incarnation: UID
    var isThere = true
  }

  /// The destination of an outbound connection.
  fileprivate struct Contact: Equatable {
    /// The expected incarnation, or nil if only an address is known.
    var incarnation: UID?
    var places: [PeerAddress]
  }

  private let id: NodeID
  /// The addresses from the startup options.
  private let hints: [PeerAddress]
  private var members: [NodeID: Member] = [:]
  private var callers: [Caller] = []
  /// Bounds memory, because any peer that can connect can invent identities. Clusters are smaller.
  private static let callersMax = 64
  private var leader: NodeID?
  /// The index of the configuration entry from which `members` was taken.
  private var index: LogIndex?
  private var isSettled = false
  /// The targets as of the last call of `takeChanges`.
  private var reached: [NodeID: Contact] = [:]
  /// The incarnations that sent a handshake since the last call of `takeChanges`. They are known to
  /// be up, so they are dialed without waiting for the reconnect backoff.
  private var calling: Set<UID> = []

  package init(of id: NodeID, hints: [PeerAddress]) {
    self.id = id
    self.hints = hints
  }

  // MARK: Updates

  /// Returns true if the configuration at `index` and its commit status are already recorded.
  package func knows(_ index: LogIndex, commit: LogIndex) -> Bool {
    self.index == index && (isSettled || commit < index)
  }

  package mutating func learn(_ entry: ConfigurationEntry, commit: LogIndex) {
    var next = Dictionary(uniqueKeysWithValues: entry.configuration.members.map { ($0.id, $0) })
    isSettled = entry.index <= commit
    // Departing members may be needed to commit their own removal.
    if !isSettled { next.merge(members) { new, _ in new } }
    members = next
    index = entry.index
    forgetCallers()
  }

  /// Records the address that a node of this cluster advertised in an inbound handshake.
  package mutating func call(from peer: PeerIdentity, at address: String) {
    guard let advertised = PeerAddress("\(peer.id)=\(address)") else { return }
    let inbound = Caller(place: advertised, incarnation: peer.incarnation)
    // Keep the peer's position in the list. Otherwise two nodes that claim the same ID could force
    // a reconnect with each alternating handshake.
    if let i = callers.firstIndex(where: { $0.incarnation == peer.incarnation }) {
      callers[i] = inbound
    } else if callers.count < Self.callersMax {
      callers.append(inbound)
    } else {
      return
    }
    calling.insert(peer.incarnation)
  }

  package mutating func follow(_ leader: NodeID?) { self.leader = leader }

  /// Records that the last inbound connection from an incarnation has closed.
  package mutating func hangUp(_ incarnation: UID) {
    for i in callers.indices where callers[i].incarnation == incarnation {
      callers[i].isThere = false
    }
    forgetCallers()
  }

  /// Removes disconnected non-members. A member's last advertised address remains useful.
  private mutating func forgetCallers() {
    callers.removeAll { !$0.isThere && members[$0.place.id]?.incarnation != $0.incarnation }
  }

  // MARK: Outbound connections

  /// Returns the connection changes since the last call.
  ///
  /// The caller must first close the connections in `disconnect`. Each element of `connect` lists
  /// one peer's candidate addresses, in order of preference.
  package mutating func changes() -> (disconnect: [NodeID], connect: [[PeerAddress]]) {
    var wanted: [NodeID: Contact] = [:]
    let known = Set(members.keys).union(callers.map(\.place.id))
      .union(members.isEmpty ? hints.map(\.id) : [])
    for peer in known where peer != id {
      let incarnation = incarnation(of: peer)
      let addresses = places(of: peer, incarnation)
      if !addresses.isEmpty { wanted[peer] = Contact(incarnation: incarnation, places: addresses) }
    }
    defer { (reached, calling) = (wanted, []) }
    return (
      reached.filter { $0.value.isOver(for: wanted[$0.key]) }.keys.sorted(),
      wanted.filter { reached[$0.key] != $0.value || isCalling($0.value) }
        .sorted { $0.key < $1.key }.map(\.value.places)
    )
  }

  private func isCalling(_ target: Contact) -> Bool {
    target.incarnation.map(calling.contains) ?? false
  }

  /// Returns the member's incarnation, or for a non-member that of its newest inbound peer.
  ///
  /// If the leader is connected only with a different incarnation, the local configuration is stale
  /// and the connected incarnation takes precedence.
  private func incarnation(of peer: NodeID) -> UID? {
    let connected = callers.filter { $0.place.id == peer && $0.isThere }.map(\.incarnation)
    guard let member = members[peer]?.incarnation else { return connected.last }
    return peer == leader && !connected.contains(member) ? connected.last ?? member : member
  }

  private func places(of peer: NodeID, _ incarnation: UID?) -> [PeerAddress] {
    var addresses: [PeerAddress] = []
    let advertised = callers.last { $0.place.id == peer && $0.incarnation == incarnation }?.place
    for address in [logged(peer), advertised] + hints.filter({ $0.id == peer }) {
      if let address, !addresses.contains(address) { addresses.append(address) }
    }
    return addresses
  }

  private func logged(_ peer: NodeID) -> PeerAddress? {
    members[peer].flatMap { PeerAddress("\(peer)=\($0.address)") }
  }

  // MARK: Validation

  /// Checks that a peer has the incarnation that is expected for its ID.
  package func validateIncarnation(of peer: PeerIdentity) throws(HandshakeError) {
    if let expected = incarnation(of: peer.id), expected != peer.incarnation {
      throw .incarnationMismatch(peer.id)
    }
  }

  /// Returns true if the address comes from the log or the options, rather than only a handshake.
  package func names(_ address: PeerAddress) -> Bool {
    logged(address.id) == address || hints.contains(address)
  }
}

extension AddressBook.Contact {
  /// Returns true if the peer is no longer needed, or its ID now belongs to another incarnation.
  fileprivate func isOver(for next: AddressBook.Contact?) -> Bool {
    guard let next else { return true }
    return incarnation != nil && next.incarnation != nil && incarnation != next.incarnation
  }
}
