import LogFormat
import Raft

extension NodeHandle {
  /// Returns once this node has applied the activation of `version`, so that the activation
  /// precedes every entry that the node proposes afterward.
  ///
  /// The wait ends after `leaderTimeout`, or at once if a member runs an older program.
  package func waitUntilActive(version: Int) async throws(ReplicatedLogError) {
    let deadline = host.now + leaderTimeout
    while true {
      // This node may be replaying its log, or lagging behind.
      _ = try await appliedState(.linearizable)
      guard activeVersion < version else { return }
      guard let status = try await status() else { throw .starting }
      let older = status.supportedVersions.filter { $0.value < version }.min { $0.key < $1.key }
      guard older == nil, host.now < deadline else {
        let remedy =
          older.map { "node \($0.key) supports only version \($0.value), so upgrade it" }
          ?? "it rises once all members are running, so start or remove those that are down"
        throw ReplicatedLogError(
          .inactiveVersion,
          "the command needs version \(version), but the active version is "
            + "\(status.activeVersion); \(remedy)")
      }
      try await waitForRetry()
    }
  }
}
