import LogBuffers
package import LogFormat
package import Raft

/// The identity and bootstrap progress that a node announces in its handshake.
package struct PeerIdentity: Hashable, Sendable {
  package var id: NodeID
  /// The identity of the node's data directory.
  package var incarnation: UID
  /// The ID of the cluster that the node belongs to or has agreed to bootstrap, if any.
  package var group: UID?
  /// Whether the node already belongs to that cluster.
  package var isBootstrapped: Bool

  package init(id: NodeID, incarnation: UID, group: UID? = nil, isBootstrapped: Bool = false) {
    self.id = id
    self.incarnation = incarnation
    self.group = group
    self.isBootstrapped = isBootstrapped
  }
}

/// An error that prevents a set of nodes from bootstrapping a cluster.
package struct BootstrapError: Error, Hashable, Sendable {
  package struct Code: Hashable, Sendable {
    let name: String
    /// The peer list is invalid, omits this node, or differs from the list that this node has
    /// already agreed to.
    package static let invalidPeers = Code(name: "invalidPeers")
    /// A peer that is still bootstrapping has agreed to an initial configuration that differs from
    /// this node's.
    package static let disagreement = Code(name: "disagreement")
    /// A peer already belongs to a cluster, and this node has no record of agreeing to bootstrap
    /// that cluster.
    package static let foreignCluster = Code(name: "foreignCluster")
  }

  package let code: Code
  /// A description of the problem and its remedy.
  package let message: String
}

extension BootstrapError: CustomStringConvertible {
  package var description: String { message }
}

/// A state machine with which nodes that have empty data directories form a new cluster. It
/// performs no I/O, and instead returns effects for the caller to execute.
///
/// Each node collects the incarnations of all peers, saves the resulting initial configuration and
/// announces the configuration's hash as the group ID. A node finishes when all peers have
/// announced the same ID, or when one peer has finished with that ID. Until then, the node neither
/// votes nor acknowledges entries.
///
/// Invariants:
/// - An incarnation agrees to only one initial configuration, and makes it durable before
///   announcing it.
/// - A cluster forms only after all of its initial members have agreed.
///
/// An incarnation therefore bootstraps at most one cluster, and a node whose disk was wiped cannot
/// be mistaken for an initial member.
package struct ClusterBootstrap: Sendable {
  package enum Effect: Hashable, Sendable {
    /// Write the initial configuration durably, then call `didSave()`.
    case save(Configuration)
    /// Send the updated `identity` to all peers.
    case announce
    /// Start the node as a member of the cluster with this initial configuration.
    case complete(Configuration)
    /// Abort the bootstrap.
    case fail(BootstrapError)
  }

  private let id: NodeID
  private let incarnation: UID
  /// All initial members, including this node, sorted by ID.
  private let peers: [Member]
  /// The latest identity received from each peer.
  private var peerIdentities: [PeerIdentity] = []
  private var initialConfiguration: Configuration?
  private var isSaved: Bool
  private var isFinished = false

  /// Prepares a new bootstrap, or resumes an interrupted one.
  ///
  /// - Parameters:
  ///   - id: The ID of this node.
  ///   - peers: All initial members, including this node. Every node must use the same list.
  ///   - file: The bootstrap file from this node's directory.
  package init(
    _ id: NodeID, peers: [(id: NodeID, address: String)], file: BootstrapFile
  ) throws(BootstrapError) {
    self.id = id
    incarnation = file.incarnation
    initialConfiguration = file.initialConfiguration
    isSaved = file.initialConfiguration != nil
    let placeholder = UID(high: 0, low: 0)
    self.peers = peers.map { Member(id: $0.id, incarnation: placeholder, address: $0.address) }
      .sorted { $0.id < $1.id }
    do {
      _ = try Configuration(self.peers)
    } catch {
      throw BootstrapError(code: .invalidPeers, message: "invalid peer list: \(error)")
    }
    if let agreed = file.initialConfiguration,
      agreed.members.map({ "\($0.id)=\($0.address)" })
        != self.peers.map({ "\($0.id)=\($0.address)" })
    {
      let list = agreed.members.map { "\($0.id)=\($0.address)" }.joined(separator: ",")
      throw BootstrapError(
        code: .invalidPeers,
        message:
          "this node has already agreed to bootstrap a cluster with a different peer list; "
          + "restart it with the peers \(list)")
    }
    guard peers.contains(where: { $0.id == id }) else {
      throw BootstrapError(
        code: .invalidPeers,
        message:
          "the peer list does not include this node (\(id)); give every node the same complete list"
      )
    }
  }

  /// The identity to announce. It includes the group ID only once the configuration is durable.
  package var identity: PeerIdentity {
    PeerIdentity(
      id: id, incarnation: incarnation,
      group: isSaved ? initialConfiguration.map(UID.init(initialConfiguration:)) : nil)
  }

  /// The peers whose identity has not been received yet.
  package var missingPeers: [NodeID] {
    peers.map(\.id).filter { id in id != self.id && !peerIdentities.contains { $0.id == id } }
  }

  /// Starts the protocol. A single-node cluster proceeds without waiting for a handshake.
  package mutating func start() -> [Effect] { advance() }

  /// Records that the initial configuration is durable.
  package mutating func didSave() -> [Effect] {
    isSaved = true
    return [.announce] + advance()
  }

  /// Whether a peer can affect the bootstrap. A sole founder has no peers to ask, but a member of a
  /// cluster that connects to it shows that it has lost its directory.
  package func isRelevant(_ other: PeerIdentity) -> Bool {
    peers.contains { $0.id == other.id } || peers.count == 1 && other.isBootstrapped
  }

  /// Handles the identity from a peer's handshake.
  package mutating func receive(_ other: PeerIdentity) -> [Effect] {
    guard !isFinished, other.id != id, isRelevant(other) else { return [] }
    peerIdentities.removeAll { $0.id == other.id }
    peerIdentities.append(other)
    return advance()
  }

  private mutating func advance() -> [Effect] {
    guard !isFinished else { return [] }
    if let foreign = peerIdentities.first(where: { $0.isBootstrapped && !isInAgreedCluster($0) }) {
      return fail(.foreignCluster, Self.foreignClusterMessage(for: foreign, id))
    }
    guard let configuration = initialConfiguration ?? discoveredConfiguration else { return [] }
    let group = UID(initialConfiguration: configuration)
    if let other = peerIdentities.first(where: { $0.group != nil && $0.group != group }) {
      return fail(.disagreement, disagreementMessage(with: other, configuration))
    }
    guard isSaved else {
      guard self.initialConfiguration == nil else { return [] }
      self.initialConfiguration = configuration
      return [.save(configuration)]
    }
    let hasPeerFinished = peerIdentities.contains { $0.isBootstrapped }
    let haveAllAgreed = configuration.members.allSatisfy { member in
      member.id == id && member.incarnation == incarnation
        || peerIdentities.contains {
          $0.id == member.id && $0.incarnation == member.incarnation && $0.group == group
        }
    }
    guard hasPeerFinished || haveAllAgreed else { return [] }
    isFinished = true
    return [.complete(configuration)]
  }

  /// Whether the peer has announced the cluster that this node has durably agreed to.
  private func isInAgreedCluster(_ other: PeerIdentity) -> Bool {
    isSaved && other.group == initialConfiguration.map(UID.init(initialConfiguration:))
  }

  /// The initial configuration, built from the peer list and the incarnations that the peers have
  /// announced. It is `nil` until every peer's identity has been received.
  private var discoveredConfiguration: Configuration? {
    guard missingPeers.isEmpty else { return nil }
    let members = peers.map { peer in
      var member = peer
      member.incarnation = peerIdentities.first { $0.id == peer.id }?.incarnation ?? incarnation
      return member
    }
    return try? Configuration(members)
  }

  private mutating func fail(_ code: BootstrapError.Code, _ message: String) -> [Effect] {
    isFinished = true
    return [.fail(BootstrapError(code: code, message: message))]
  }

  private static func foreignClusterMessage(for peer: PeerIdentity, _ id: NodeID) -> String {
    "node \(peer.id) belongs to cluster \(peer.group.map { "\($0)" } ?? "unknown"), which does not "
      + "include this data directory. Listing a node as a peer does not add it to an existing "
      + "cluster: start node \(id) with the join option (`--join`, `join` or `joinsCluster`), then "
      + "add it on the leader. If node \(id) has lost its disk, add a new node to that "
      + "cluster to replace it. To create a separate cluster, check the peer addresses"
  }

  private func disagreementMessage(with other: PeerIdentity, _ configuration: Configuration)
    -> String
  {
    let changed = peerIdentities.filter { configuration[$0.id]?.incarnation != $0.incarnation }.map(
      \.id)
    let cause =
      changed.isEmpty
      ? "their peer lists differ, or a data directory was recreated"
      : "the data directory of node \(changed.map(String.init).joined(separator: ", ")) "
        + "was recreated"
    let remedy =
      missingPeers.isEmpty
      ? "If log messages show that no node became a member, no data is at risk: give all nodes the "
        + "same peer list, delete the data directories of nodes "
        + "\(peers.map { "\($0.id)" }.joined(separator: ", ")), and restart them"
      : "Start node \(missingPeers.map(String.init).joined(separator: ", ")) before deleting anything, "
        + "because it may have completed the bootstrap"
    return "nodes \(id) and \(other.id) disagree on the initial configuration: \(cause). \(remedy)"
  }
}

extension UID {
  /// Derives the group ID by hashing the initial configuration.
  ///
  /// Every initial member computes the same ID, and the random incarnations make it unique. The
  /// hash is not cryptographic, so it does not prevent deliberate collisions.
  package init(initialConfiguration configuration: Configuration) {
    var (high, low): (UInt64, UInt64) = (0x9E37_79B9_7F4A_7C15, 0xD1B5_4A32_D192_ED03)
    for byte in configuration.encoded.array {
      var (a, b) = (SplitMix64(seed: high ^ UInt64(byte)), SplitMix64(seed: low &+ UInt64(byte)))
      (high, low) = (a.next(), b.next())
    }
    self.init(high: high, low: low)
  }
}
