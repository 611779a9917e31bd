import LogFormat

/// A pass over the keys that takes as many entries as it needs. It applies a new default retention,
/// and removes the keys that had expired before the clock was set back.
struct Sweep: Sendable {
  /// The time from which the clock was set back, and the keyspace's version when that happened.
  typealias Setback = (time: Int64, version: LogIndex)

  /// The serial number of the next key.
  var serial: UInt64 = 0
  /// In order of descending time and ascending version. If there are none, only streams are visited.
  var setbacks: [Setback] = []
}

extension Keyspace {
  /// Whether a key has reached its deadline, now or before the clock was set back.
  func isExpired(_ item: borrowing Item) -> Bool {
    let (deadline, version) = (item.deadline, item.version)
    guard deadline != 0 else { return false }
    return deadline <= clock
      || sweep?.setbacks.contains { deadline <= $0.time && version < $0.version } == true
  }

  /// Starts a sweep, or restarts the one in progress.
  mutating func startSweep(after setback: Sweep.Setback? = nil) {
    var setbacks = sweep?.setbacks ?? []
    if let setback { setbacks = setbacks.filter { $0.time > setback.time } + [setback] }
    sweep = Sweep(setbacks: setbacks)
  }

  /// Visits keys until `expirationBudget` is used up.
  mutating func continueSweep() {
    while expirationBudget > 0, let (serial, setbacks) = sweep.map({ ($0.serial, $0.setbacks) }) {
      let next = (setbacks.isEmpty ? streamKeys : keysBySerial).first(from: serial)
      guard let next else {
        sweep = nil
        return
      }
      sweep?.serial = next.key + 1
      expireData(of: next.value)
    }
  }
}
