// ClusterBootstrap: how nodes with empty directories become a group, as a value. Until it is formed nobody
// votes, and nobody acknowledges anything.
//
// What must always hold: a node agrees to one list of founders in its directory's life, and that is on
// its disk before anybody is told; a group is formed only of founders who have all agreed to it. So
// there is one group of them at most, and a disk that was wiped is no founder of it.

import LogBuffers
package import LogFormat
package import Raft

/// How a node stands, as it tells its peers.
package struct PeerIdentity: Hashable, Sendable {
  package var id: NodeID
  /// Its directory.
  package var incarnation: UID
  /// The group that it has agreed to, or belongs to; nil while it does not know all founders.
  package var group: UID?
  /// True once it belongs to that group.
  package var isFormed: Bool

  package init(id: NodeID, incarnation: UID, group: UID? = nil, isFormed: Bool = false) {
    self.id = id
    self.incarnation = incarnation
    self.group = group
    self.isFormed = isFormed
  }
}

/// Why there will be no group of these directories.
package struct BootstrapError: Error, Hashable, Sendable {
  package struct Code: Hashable, Sendable {
    let name: String
    /// The list of peers names nobody, or somebody twice, or not this node.
    package static let badPeers = Code(name: "badPeers")
    /// Nodes have agreed to different groups, and nobody has formed one.
    package static let disagreement = Code(name: "disagreement")
    /// A peer belongs to a group in which this directory has no part.
    package static let otherGroup = Code(name: "otherGroup")
  }

  package let code: Code
  /// What happened, and what to do.
  package let message: String
}

extension BootstrapError: CustomStringConvertible {
  package var description: String { message }
}

package struct ClusterBootstrap: Sendable {
  package enum Effect: Hashable, Sendable {
    /// Put the founders on the disk, and tell with `saved`.
    case save(Configuration)
    /// How this node stands has changed: tell everybody.
    case announce
    /// The group is there: this is its first configuration.
    case form(Configuration)
    case fail(BootstrapError)
  }

  private let id: NodeID
  private let incarnation: UID
  /// Everybody, this node too, in ascending order.
  private let peers: [Member]
  /// What others have said last.
  private var heard: [PeerIdentity] = []
  private var founders: Configuration?
  private var isSaved: Bool
  private var isOver = false

  /// - Parameters:
  ///   - id: this node.
  ///   - peers: ids and addresses of all founders, this node among them, the same on each of them.
  ///   - file: what the node's directory says of it.
  package init(
    _ id: NodeID, peers: [(id: NodeID, address: String)], file: BootstrapFile
  ) throws(BootstrapError) {
    self.id = id
    incarnation = file.incarnation
    founders = file.founders
    isSaved = file.founders != nil
    let unnamed = UID(high: 0, low: 0)
    self.peers = peers.map { Member(id: $0.id, incarnation: unnamed, address: $0.address) }
      .sorted { $0.id < $1.id }
    do {
      _ = try Configuration(self.peers)
    } catch {
      throw BootstrapError(code: .badPeers, message: "these peers are no group: \(error)")
    }
    if let founders = file.founders,
      founders.members.map({ "\($0.id)=\($0.address)" })
        != self.peers.map({ "\($0.id)=\($0.address)" })
    {
      let list = founders.members.map { "\($0.id)=\($0.address)" }.joined(separator: ",")
      throw BootstrapError(
        code: .badPeers,
        message:
          "this directory's node has agreed to found the group of \(list), and these peers are "
          + "others: start it with that list")
    }
    guard peers.contains(where: { $0.id == id }) else {
      throw BootstrapError(
        code: .badPeers,
        message:
          "the peers do not name node \(id), which this one is: name all nodes, the same on each")
    }
  }

  /// How this node stands.
  package var announcement: PeerIdentity {
    PeerIdentity(
      id: id, incarnation: incarnation, group: isSaved ? founders.map(UID.init(ofGroupOf:)) : nil)
  }

  /// Those that have not been heard of.
  package var missing: [NodeID] {
    peers.map(\.id).filter { id in id != self.id && !heard.contains { $0.id == id } }
  }

  /// Begins: a group of one is formed at once, and what was agreed to before a crash still counts.
  package mutating func start() -> [Effect] { advance() }

  /// The founders are on the disk.
  package mutating func saved() -> [Effect] {
    isSaved = true
    return [.announce] + advance()
  }

  /// A peer says how it stands.
  package mutating func hear(_ other: PeerIdentity) -> [Effect] {
    guard !isOver, other.id != id, peers.contains(where: { $0.id == other.id }) else { return [] }
    heard.removeAll { $0.id == other.id }
    heard.append(other)
    return advance()
  }

  private mutating func advance() -> [Effect] {
    guard !isOver else { return [] }
    if let stranger = heard.first(where: { $0.isFormed && !isMine($0) }) {
      return fail(.otherGroup, Self.words(ofOther: stranger, id))
    }
    guard let founders = founders ?? everybody else { return [] }
    let group = UID(ofGroupOf: founders)
    if let other = heard.first(where: { $0.group != nil && $0.group != group }) {
      return fail(.disagreement, disagreement(with: other, founders))
    }
    guard isSaved else {
      guard self.founders == nil else { return [] }
      self.founders = founders
      return [.save(founders)]
    }
    let hasFormed = heard.contains { $0.isFormed }
    let haveAllAgreed = founders.members.allSatisfy { founder in
      founder.id == id && founder.incarnation == incarnation
        || heard.contains {
          $0.id == founder.id && $0.incarnation == founder.incarnation && $0.group == group
        }
    }
    guard hasFormed || haveAllAgreed else { return [] }
    isOver = true
    return [.form(founders)]
  }

  /// True for a member of the group that this node has agreed to.
  private func isMine(_ other: PeerIdentity) -> Bool {
    isSaved && other.group == founders.map(UID.init(ofGroupOf:))
  }

  /// The founders, once all of them are known.
  private var everybody: Configuration? {
    guard missing.isEmpty else { return nil }
    let named = peers.map { peer in
      var member = peer
      member.incarnation = heard.first { $0.id == peer.id }?.incarnation ?? incarnation
      return member
    }
    return try? Configuration(named)
  }

  private mutating func fail(_ code: BootstrapError.Code, _ message: String) -> [Effect] {
    isOver = true
    return [.fail(BootstrapError(code: code, message: message))]
  }

  private static func words(ofOther peer: PeerIdentity, _ id: NodeID) -> String {
    "node \(peer.id) belongs to group \(peer.group.map { "\($0)" } ?? "unknown"), of which this "
      + "directory is no member. If node \(id) has lost its disk, have a new node join that group and take its "
      + "place; if this is to be another group, check the addresses of the peers"
  }

  private func disagreement(with other: PeerIdentity, _ founders: Configuration) -> String {
    let changed = heard.filter { founders[$0.id]?.incarnation != $0.incarnation }.map(\.id)
    let cause =
      changed.isEmpty
      ? "their lists of peers differ, or a directory was made anew in the meantime"
      : "the directory of node \(changed.map(String.init).joined(separator: ", ")) was made anew since"
    let advice =
      missing.isEmpty
      ? "If none of them has logged that it is a member, nothing is lost: give all nodes the same list, "
        + "delete the data directories of nodes "
        + "\(peers.map { "\($0.id)" }.joined(separator: ", ")), and start them again"
      : "Start node \(missing.map(String.init).joined(separator: ", ")) too before anything is deleted: "
        + "it may have formed the group"
    return "nodes \(id) and \(other.id) have agreed to different groups: \(cause). \(advice)"
  }
}

extension UID {
  /// The name of the group that these founders make: the same on each of them, and no other group's, for
  /// their directories have random names. Nobody is kept from making up a group that has it.
  package init(ofGroupOf founders: Configuration) {
    var (high, low): (UInt64, UInt64) = (0x9E37_79B9_7F4A_7C15, 0xD1B5_4A32_D192_ED03)
    for byte in founders.encoded.array {
      var (a, b) = (SplitMix64(seed: high ^ UInt64(byte)), SplitMix64(seed: low &+ UInt64(byte)))
      (high, low) = (a.next(), b.next())
    }
    self.init(high: high, low: low)
  }
}
