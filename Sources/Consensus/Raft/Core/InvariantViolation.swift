/// An inconsistency in the state of this node, found at startup or after a step.
///
/// The core catches it and halts with `HaltReason.inconsistentState` or `HaltReason.invariant`.
struct InvariantViolation: Error {
  let message: String

  init(_ message: String) { self.message = message }
}
