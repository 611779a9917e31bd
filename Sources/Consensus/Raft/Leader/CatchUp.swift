// CatchUp: when a member that is joining has the log (dissertation 4.2.1).
//
// What must always hold: it had, within the time of an election, all that there was at the beginning of that time: as a voter
// it does not keep the others waiting for longer than an election would. One that is always late votes in the end, too: a
// group whose disks or links take longer than that works as well.

import LogFormat

struct CatchUp {
  /// The leader's last entry when this round began.
  private var target: LogIndex
  private var begin: Duration
  /// How long this round may take.
  private var limit: Duration
  /// How long the one before took; nil if this is the first.
  private var last: Duration?

  /// - Parameter limit: how long the first round may take.
  init(to last: LogIndex, at now: Duration, within limit: Duration) {
    target = last
    begin = now
    self.limit = limit
  }

  /// Ends the round if the member has come so far, and begins the next one where this one took too long.
  ///
  /// - Parameters:
  ///   - match: what the member has.
  ///   - last: the leader's last entry.
  /// - Returns: true if the member is ready to vote.
  mutating func look(_ match: LogIndex, last: LogIndex, at now: Duration) -> Bool {
    guard match >= target else { return false }
    let time = now - begin
    if time <= limit { return true }
    // As long as rounds become shorter it only has to go on.
    let isSteady = self.last.map { time * 4 > $0 * 3 } ?? false
    self = CatchUp(to: last, at: now, within: isSteady ? limit * 2 : limit)
    self.last = time
    return false
  }
}
