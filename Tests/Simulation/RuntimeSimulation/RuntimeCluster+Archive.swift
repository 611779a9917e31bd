import LogFormat
import Raft
import RaftLog
import RaftLogTesting

extension RuntimeCluster {
  /// Disturbs the store until `checkArchive`. The cluster must pass its liveness checks meanwhile.
  func startArchiveFaults() {
    guard let archive else { return }
    archive.startFaults { [host = nodes.host] in host($0).stall(.archive, until: $1) }
    tasks.start { [self] in
      while archive.hasFaults {
        archive.disturb()
        await tasks.sleep(for: .milliseconds(250))
      }
    }
  }

  /// Ends the store's faults. The archive must then reach the commit index.
  func checkArchive() throws {
    guard let archive, oracle.isPassing else { return }
    archive.endFaults()
    startTask("archive check") { [self] in
      var commit: LogIndex = 0
      for node in nodes.nodes {
        commit = max(commit, (try? await nodes[node].status())?.commit ?? 0)
      }
      let deadline = nodes.now + .seconds(30)
      while archive.checker.restorePoints.last?.upperBound ?? 0 < commit {
        guard nodes.now < deadline else {
          let status = try? await nodes[lastLeader!].storage()?.archive
          return oracle.recordViolation(
            "the archive does not reach entry \(commit): \(status.map { "\($0)" } ?? "no status")")
        }
        await tasks.sleep(for: .milliseconds(100))
      }
    }
    try waitForTasks()
    // A retention policy can commit entries at any time, and they may be archived first.
    try advance(to: nodes.now + .seconds(10)) { archive.checker.unappliedIndex == nil }
    if oracle.isPassing { archive.checker.checkContents() }
  }
}
