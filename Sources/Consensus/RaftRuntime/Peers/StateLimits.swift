import LogFormat
import Raft
import Synchronization

/// Tracks the `stateBytesMax` that each peer reports in its handshake.
///
/// Every replica holds the entire state, so the lowest limit of a voter applies to the cluster. The
/// limit of a member that is down stays in effect until this node restarts.
///
/// Invariants:
/// - Limits are kept only for the peers that `AddressBook` connects to, which bounds their number.
/// - Except for `lowest`, the state is confined to the event loop.
final class StateLimits: @unchecked Sendable {
  let local: Int?
  private var peers: [NodeID: Int] = [:]
  private var voters: [NodeID] = []
  /// `Int.max` stands for no limit.
  private let lowestBytes: Atomic<Int>

  init(local: Int?) {
    self.local = local
    lowestBytes = Atomic(local ?? .max)
  }

  /// The lowest limit of this node and the voters.
  var lowest: Int? {
    let bytes = lowestBytes.load(ordering: .relaxed)
    return bytes == .max ? nil : bytes
  }

  func record(_ bytes: Int?, of peer: NodeID) {
    peers[peer] = bytes
    update()
  }

  /// Removes the limit of a peer that this node no longer connects to.
  func remove(_ peer: NodeID) { record(nil, of: peer) }

  func update(_ configuration: Configuration) {
    voters = configuration.members.filter(\.suffrage.votes).map(\.id)
    update()
  }

  private func update() {
    let bytes = voters.reduce(local ?? .max) { min($0, peers[$1] ?? .max) }
    lowestBytes.store(bytes, ordering: .relaxed)
  }
}
