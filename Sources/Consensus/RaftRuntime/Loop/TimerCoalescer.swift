/// Avoids scheduling a timer while an earlier one is pending.
///
/// Host timers cannot be cancelled, so a handler must tolerate running early and then reschedule.
package struct TimerCoalescer {
  private var pending: Duration?

  package init() {}

  /// Returns true if the caller must schedule a timer for `deadline` and call `fired` from it.
  package mutating func arm(for deadline: Duration) -> Bool {
    if let pending, pending <= deadline { return false }
    pending = deadline
    return true
  }

  package mutating func fired(for deadline: Duration) {
    if pending == deadline { pending = nil }
  }
}
