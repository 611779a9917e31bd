/// Tracks the earliest pending timer, so that its owner does not schedule redundant timers.
///
/// Host timers cannot be cancelled. When a deadline is postponed, the pending timer is kept and
/// fires too early. Its handler must therefore check what is due, and call `arm` again with the
/// current deadline.
package struct TimerCoalescer {
  private var pending: Duration?

  package init() {}

  /// Requests a wake-up at or before `deadline`.
  ///
  /// - Returns: False if a pending timer will fire by then. Otherwise true, and the caller must
  ///   schedule a timer for `deadline` whose handler calls `fired(for:)`.
  package mutating func arm(for deadline: Duration) -> Bool {
    if let pending, pending <= deadline { return false }
    pending = deadline
    return true
  }

  package mutating func fired(for deadline: Duration) {
    if pending == deadline { pending = nil }
  }
}
