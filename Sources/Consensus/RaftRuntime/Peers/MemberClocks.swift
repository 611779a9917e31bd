import LogFormat
import Raft
import RaftNode

/// The wall clocks of this node and its peers, as offsets in milliseconds from the monotonic clock.
///
/// A peer reads its clock between the sending of a handshake and the arrival of the reply, so each
/// reading is a range. A delay only widens the range. It cannot make a clock appear wrong.
struct MemberClocks {
  private struct Reading {
    let offsets: ClosedRange<Int64>
    /// The monotonic millisecond of the request.
    let start: Int64
  }

  /// A clock is unknown once its reading is this many milliseconds old.
  private static let lifetime: Int64 = 5000

  private var readings: [NodeID: Reading] = [:]

  /// Records that a clock showed `time` between the monotonic millisecond `start` and `now`.
  ///
  /// - Returns: Whether the clock was unknown before.
  @discardableResult
  mutating func record(_ time: LogTime, of node: NodeID, since start: Int64, at now: Duration)
    -> Bool
  {
    readings = readings.filter { $0.value.start > now.totalMilliseconds - Self.lifetime }
    let (clock, end) = (Int64(min(time, .max).milliseconds), now.totalMilliseconds)
    var offsets = clock - end...clock - min(max(start, 0), end)
    if let known = readings[node]?.offsets {
      let step = max(offsets.lowerBound - known.upperBound, known.lowerBound - offsets.upperBound)
      // Keep the precision of an earlier reading with a shorter round trip.
      if step <= 0 { offsets = offsets.clamped(to: known) }
      // A clock that has since been corrected must not confirm the step of another.
      if step > LogTime.stepBackMin {
        readings = readings.filter { $0.key == node || $0.value.start + 1000 >= min(start, end) }
      }
    }
    let reading = Reading(offsets: offsets, start: min(start, end))
    return readings.updateValue(reading, forKey: node) == nil
  }

  mutating func forget(_ node: NodeID) { readings[node] = nil }

  /// Returns the bounds on which `quorum` agrees. A clock that has not been read since `time` counts
  /// toward neither.
  func bounds(of quorum: Quorum, since time: Duration) -> ClockBounds {
    let readings = readings.filter { $0.value.start >= time.totalMilliseconds }
    // Map the offsets to indices in the same order, and reserve 0 for an unknown clock.
    func agreed(_ offset: (ClosedRange<Int64>) -> Int64) -> Int64? {
      let index = quorum.agreedIndex { node in
        readings[node].map { UInt64(bitPattern: offset($0.offsets) ^ .min) } ?? 0
      }
      return index.flatMap { $0 == 0 ? nil : Int64(bitPattern: $0) ^ .min }
    }
    return ClockBounds(lower: agreed(\.lowerBound), upper: agreed { -$0.upperBound }.map { -$0 })
  }

  /// Returns how far each other clock is certainly ahead of that of `local`, or behind if negative.
  func skews(from local: NodeID) -> [NodeID: Duration] {
    guard let own = readings[local]?.offsets.lowerBound else { return [:] }
    return readings.filter { $0.key != local }.mapValues {
      .milliseconds(min(max(own, $0.offsets.lowerBound), $0.offsets.upperBound))
        - .milliseconds(own)
    }
  }
}
