// DemoReport: what became of the lines, as a table.

import ProgramSupport

struct DemoReport: Sendable {
  var took: Duration
  var killed: Int
  var acknowledged = 0
  var unknown = 0
  /// Those of unknown outcome that are there.
  var found = 0
  /// Over all nodes: acknowledged, and not there.
  var lost = 0
  /// There twice, or not as they were sent.
  var changed = 0
  /// From the kill to the first line that was taken without the leader.
  var gap: Duration?

  var isWhole: Bool { lost == 0 && changed == 0 }

  init(took: Duration, killed: Int) {
    self.took = took
    self.killed = killed
  }

  var lines: [String] {
    let seconds = took / .seconds(1)
    let gap = gap.map { "\(Wording.count(Int($0 / .milliseconds(1)))) ms" } ?? "not seen"
    return [
      "acknowledged        \(Wording.count(acknowledged, "line", "lines"))",
      "lost                \(Wording.count(lost))",
      "twice or changed    \(Wording.count(changed))",
      "outcome unknown     \(Wording.count(unknown)), sent as the leader died; \(Wording.count(found)) are there",
      "without a leader    \(gap), after node \(killed) was killed",
      "lines a second      \(Wording.count(Int(Double(acknowledged) / max(seconds, 0.001))))",
    ]
  }
}
