// AddressBook: to whom a node has connections, and where they may be reached.
//
// What must always hold: members are in it, and those of the configuration before for as long as that may still be the one
// that decides; and so is whoever speaks to this node, for it waits for an answer. No source of addresses is believed alone:
// a log may be behind, and so may the settings that a node was started with. Under a member's id the member's directory is
// meant, and no other that had the id before, or would like to have it.

package import LogFormat
package import Raft
package import RaftNode

package struct AddressBook {
  /// Somebody who has greeted.
  private struct Caller {
    var place: PeerAddress
    var incarnation: UID
    var isThere = true
  }

  /// What a connection to a peer goes by.
  fileprivate struct Contact: Equatable {
    /// The directory that is meant; nil where only an address is known.
    var incarnation: UID?
    var places: [PeerAddress]
  }

  private let id: NodeID
  /// What the node was started with.
  private let hints: [PeerAddress]
  private var members: [NodeID: Member] = [:]
  private var callers: [Caller] = []
  /// Whoever can connect can make them up; more than groups have members.
  private static let callersMax = 64
  private var leader: NodeID?
  /// Where the configuration stands that the members are from.
  private var index: LogIndex?
  /// True once that is committed.
  private var isSettled = false
  private var reached: [NodeID: Contact] = [:]
  /// Who has greeted since then: a peer that was away is looked for at once, and not when its turn comes.
  private var calling: Set<UID> = []

  package init(of id: NodeID, hints: [PeerAddress]) {
    self.id = id
    self.hints = hints
  }

  // MARK: What is known

  /// True if there is nothing to learn from the configuration at `index`.
  package func knows(_ index: LogIndex, commit: LogIndex) -> Bool {
    self.index == index && (isSettled || commit < index)
  }

  package mutating func learn(_ entry: ConfigurationEntry, commit: LogIndex) {
    var next = Dictionary(uniqueKeysWithValues: entry.configuration.members.map { ($0.id, $0) })
    isSettled = entry.index <= commit
    // Whoever is on the way out may be needed to decide just that.
    if !isSettled { next.merge(members) { new, _ in new } }
    members = next
    index = entry.index
    forgetCallers()
  }

  /// Somebody of the group has greeted, and says where it is reached.
  package mutating func call(from other: PeerIdentity, at address: String) {
    guard let place = PeerAddress("\(other.id)=\(address)") else { return }
    let caller = Caller(place: place, incarnation: other.incarnation)
    // Who comes again keeps its turn: two that claim one id, and say so in turn, would have a connection made each time.
    if let i = callers.firstIndex(where: { $0.incarnation == other.incarnation }) {
      callers[i] = caller
    } else if callers.count < Self.callersMax {
      callers.append(caller)
    } else {
      return
    }
    calling.insert(other.incarnation)
  }

  /// Somebody leads, or nobody does.
  package mutating func follow(_ leader: NodeID?) { self.leader = leader }

  /// A directory does not speak to this node any more.
  package mutating func hangUp(_ incarnation: UID) {
    for i in callers.indices where callers[i].incarnation == incarnation {
      callers[i].isThere = false
    }
    forgetCallers()
  }

  /// Where a member was last is worth knowing; others are answered as long as they speak.
  private mutating func forgetCallers() {
    callers.removeAll { !$0.isThere && members[$0.place.id]?.incarnation != $0.incarnation }
  }

  // MARK: What follows

  /// What is to be done about connections, so that they are as the book has it: whom to leave first, and then the places
  /// of those that are to be reached, or may be now, the likeliest first.
  package mutating func changes() -> (left: [NodeID], reached: [[PeerAddress]]) {
    var wanted: [NodeID: Contact] = [:]
    let known = Set(members.keys).union(callers.map(\.place.id))
      .union(members.isEmpty ? hints.map(\.id) : [])
    for peer in known where peer != id {
      let incarnation = incarnation(of: peer)
      let places = places(of: peer, incarnation)
      if !places.isEmpty { wanted[peer] = Contact(incarnation: incarnation, places: places) }
    }
    defer { (reached, calling) = (wanted, []) }
    return (
      reached.filter { $0.value.isOver(for: wanted[$0.key]) }.keys.sorted(),
      wanted.filter { reached[$0.key] != $0.value || isCalling($0.value) }
        .sorted { $0.key < $1.key }.map(\.value.places)
    )
  }

  private func isCalling(_ contact: Contact) -> Bool {
    contact.incarnation.map(calling.contains) ?? false
  }

  /// The directory that is meant by an id: the member's. Where another one leads under it, this log has not got so far.
  private func incarnation(of peer: NodeID) -> UID? {
    let speaking = callers.filter { $0.place.id == peer && $0.isThere }.map(\.incarnation)
    guard let member = members[peer]?.incarnation else { return speaking.last }
    return peer == leader && !speaking.contains(member) ? speaking.last ?? member : member
  }

  private func places(of peer: NodeID, _ incarnation: UID?) -> [PeerAddress] {
    var places: [PeerAddress] = []
    let caller = callers.last { $0.place.id == peer && $0.incarnation == incarnation }?.place
    for place in [logged(peer), caller] + hints.filter({ $0.id == peer }) {
      if let place, !places.contains(place) { places.append(place) }
    }
    return places
  }

  private func logged(_ peer: NodeID) -> PeerAddress? {
    members[peer].flatMap { PeerAddress("\(peer)=\($0.address)") }
  }

  // MARK: Who answers

  /// Checks that a peer has the incarnation that is expected for its ID.
  package func validateIncarnation(of peer: PeerIdentity) throws(HandshakeError) {
    if let expected = incarnation(of: peer.id), expected != peer.incarnation {
      throw .incarnationMismatch(peer.id)
    }
  }

  /// True for a place that the log or the settings name, and not only somebody who says to be there.
  package func names(_ place: PeerAddress) -> Bool {
    logged(place.id) == place || hints.contains(place)
  }
}

extension AddressBook.Contact {
  /// True if nothing is to be said to it any more; so also where another directory has this id now.
  fileprivate func isOver(for next: AddressBook.Contact?) -> Bool {
    guard let next else { return true }
    return incarnation != nil && next.incarnation != nil && incarnation != next.incarnation
  }
}
