package import LogFormat

/// The reason why a node rejects a peer's handshake.
///
/// Both nodes may log the description, which is written from the rejecting node's point of view.
package enum HandshakeError: Error, Hashable, CustomStringConvertible {
  /// The peer supports only these protocol versions, and this node supports none of them.
  case unsupportedVersions(ClosedRange<UInt16>)
  /// The peer has the same ID as this node.
  case duplicateID(NodeID)
  /// The peer belongs to a different cluster.
  case groupMismatch(peer: UID, local: UID)
  /// The peer has a different cluster name, or only one of the nodes has a name.
  case nameMismatch(peer: ClusterName?, local: ClusterName?)
  /// The peer's boot history does not contain the boot in which it last connected.
  case divergedBootHistory(NodeID, lastSeen: Boot)
  /// The peer has seen a boot that is missing from this node's history.
  case rolledBack
  /// This node is bootstrapping a cluster, and the peer is not one of the initial members.
  case notInitialMember(NodeID)
  /// This node wants to join a cluster, and the peer does not belong to one yet.
  case notBootstrapped(NodeID)
  /// The peer has a member's ID but not that member's data directory.
  case incarnationMismatch(NodeID)
  /// The peer answered at the address that it advertises, and its configured ones must be tried first.
  case unconfiguredAddress(NodeID)

  package var description: String {
    switch self {
    case .unsupportedVersions(let versions):
      "the peer supports protocol versions \(versions), but this node supports "
        + "\(Hello.supportedVersions); upgrade the older node first"
    case .duplicateID(let id):
      "both nodes have ID \(id); give each node its own ID and data directory"
    case .groupMismatch(let peer, let local):
      "the peer is in a different cluster: it belongs to group \(peer), not \(local); check the "
        + "peer addresses"
    case .nameMismatch(let peer, let local):
      "the peer is in a different cluster: it belongs to \(ClusterName.phrase(peer)), not to "
        + "\(ClusterName.phrase(local)); check the peer addresses and the cluster names"
    case .divergedBootHistory(let id, let boot):
      "node \(id) has no record of boot \(boot.counter), in which it last connected, so its data "
        + "directory was copied or restored from a backup; replace node \(id) with "
        + "`raftlog members replace` or ClusterNode.add(_:at:replacing:)"
    case .rolledBack:
      "the peer reports that this node's data directory was copied or restored from a backup; "
        + "replace this member with `raftlog members replace` or ClusterNode.add(_:at:replacing:)"
    case .notInitialMember(let id):
      "node \(id) is not an initial member of the cluster that this node is bootstrapping"
    case .unconfiguredAddress(let id):
      "node \(id) advertises an address that is not configured for it, so the configured ones are "
        + "tried first; correct the peer list, or add the node again with its new address"
    case .notBootstrapped(let id): "node \(id) does not belong to a cluster yet"
    case .incarnationMismatch(let id):
      "the peer does not have the data directory of member \(id); if the member lost its disk, "
        + "replace the member"
    }
  }
}
