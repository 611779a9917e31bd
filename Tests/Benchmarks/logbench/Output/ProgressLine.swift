import RaftLogToolSupport

/// Shows progress on standard error, if that is a terminal.
enum ProgressLine {
  static func show(_ activity: String, _ done: Int, of total: Int) {
    StandardError.progress("\(activity), \(done * 100 / max(total, 1))%")
  }

  /// Calls `body` once per round, and shows the number of each round.
  static func rounds(_ count: Int, of activity: String, _ body: () throws -> Void) rethrows {
    for round in 1...count {
      StandardError.progress("\(activity): round \(round) of \(count)")
      try body()
    }
  }
}
