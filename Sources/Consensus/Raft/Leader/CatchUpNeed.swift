package import LogFormat

/// The data that a follower needs from the leader in order to finish catching up.
package struct CatchUpNeed {
  /// The follower needs the entries after this index.
  package let index: LogIndex
  /// The snapshot that the follower is receiving, if any.
  package var snapshot: SnapshotInfo?
  /// The number of bytes of `snapshot` that the follower has acknowledged.
  package var received = 0

  /// The time without progress after which a follower's needs no longer count.
  fileprivate static let stallTimeout = Duration.seconds(10)

  fileprivate init(_ peer: Progress) {
    if case .sendingFile(let outgoing) = peer.state, case .snapshot(let info) = outgoing.file {
      (index, snapshot, received) = (info.boundary.index, info, outgoing.received)
    } else {
      index = peer.state == .replicating ? peer.match : peer.next - 1
    }
  }
}

extension RaftCore {
  /// Returns the needs of the followers that are making progress with a file transfer or with the
  /// entries after it. The result is empty unless this node is the leader.
  package func catchUpNeeds(at now: Duration) -> [CatchUpNeed] {
    switch role {
    case .leader(let leader):
      leader.peers.compactMap { peer in
        peer.lastTransferProgress.flatMap {
          now - $0 < CatchUpNeed.stallTimeout ? CatchUpNeed(peer) : nil
        }
      }
    default: []
    }
  }
}
