// BatchingPolicy: when entries that gather leave for the log. A group costs all nodes the same, whatever is in it: the
// more have come together the less each of them costs, and the longer the first one has waited.
//
// What must always hold: a lone client is not kept waiting, but for once behind a crowd; while there is room under way
// nobody waits longer than an eighth of the time that the last group took, or two milliseconds.

import LogStorage

package struct BatchingPolicy {
  /// Groups that may be under way at a time: one each eighth of the time that they take.
  private static let groupsMax = 8
  private static let pauseMin = Duration.milliseconds(2)

  private var underWay = 0
  /// When the last one left, and when the last one ended.
  private var (departure, arrival) = (Duration.zero, Duration.zero)
  /// How long a group waits behind one that is under way, and how long for those who are about to ask again: shares of the
  /// time that the last one took.
  private var (interval, patience) = (Self.pauseMin, Duration.zero)
  /// How many had their answers at once, and are about to ask again: without them two halves of the clients would take
  /// turns, and wait for each other.
  private var returning = 0
  /// Disables waiting for some batches after too few clients returned.
  private var backoff = ExponentialBackoff()

  package init() {}

  /// What a group that could still grow waits for.
  package enum Wait: Equatable {
    case nothing
    /// That so many have come, or this time.
    case company(of: Int, until: Duration)
    /// That a group under way has ended, or this time.
    case turn(until: Duration)
    /// That one has ended, whatever has gathered.
    case room
  }

  package func wait(at now: Duration) -> Wait {
    if underWay >= Self.groupsMax { return .room }
    if underWay > 0 {
      let time = departure + interval
      return now < time ? .turn(until: time) : .nothing
    }
    let time = arrival + patience
    return returning > 1 && now < time ? .company(of: returning, until: time) : .nothing
  }

  /// A group of so many requests leaves.
  package mutating func left(_ count: Int, at now: Duration) {
    if underWay == 0, returning > 1 {
      // Most of them are enough.
      if count * 4 >= returning * 3 {
        backoff.recordSuccess()
      } else {
        backoff.recordFailure()
      }
    }
    returning = 0
    underWay += 1
    departure = now
  }

  /// A group of so many has ended, which had left at some time; `waiting` others have come meanwhile.
  package mutating func arrived(_ count: Int, since: Duration, waiting: Int, at now: Duration) {
    underWay -= 1
    arrival = now
    interval = max(Self.pauseMin, (now - since) / Self.groupsMax)
    patience = min((now - since) / 2, Self.pauseMin)
    if backoff.skipRound() { return }
    returning = count + waiting
  }
}
