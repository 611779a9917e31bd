// Operation: what a client did: what it asked for, when, and what it was told, when.
//
// What must always hold: who was told nothing does not know: what it asked for may be done at any time
// after that, or never. It never counts as failed.

/// An operation on one object of a model, in the times of one clock.
package struct Operation<Input: Sendable, Output: Sendable>: Sendable {
  /// The object; operations on different ones have nothing to do with each other.
  package var key: String
  package var input: Input
  /// When it was asked for.
  package var begin: UInt64
  /// What it was told; nil where the outcome is unknown.
  package var output: Output?
  /// When it was told that. Without an output it means nothing.
  package var end: UInt64

  /// One that was answered.
  package init(
    key: String = "", _ input: Input, from begin: UInt64, to end: UInt64, _ output: Output
  ) {
    precondition(begin <= end, "an answer before the question")
    self.key = key
    self.input = input
    self.begin = begin
    self.output = output
    self.end = end
  }

  /// One whose outcome is unknown.
  package init(key: String = "", _ input: Input, from begin: UInt64) {
    self.key = key
    self.input = input
    self.begin = begin
    output = nil
    end = .max
  }
}

/// What one object does, one operation after the other.
package protocol SequentialModel: Sendable {
  associatedtype State: Hashable
  associatedtype Input: Sendable
  associatedtype Output: Sendable

  var initial: State { get }

  /// The state behind an operation; nil if it cannot have had that output there.
  ///
  /// - Parameters:
  ///   - input: what was asked for.
  ///   - state: the state before it.
  ///   - output: nil where nobody was told one: then there is always a state.
  func state(after input: Input, on state: State, _ output: Output?) -> State?
}

/// A register: it holds what was written last.
package struct RegisterModel: SequentialModel {
  package enum Input: Hashable, Sendable {
    case read
    case write(UInt64)
    /// Writes the second value if the register holds the first.
    case compareAndSet(UInt64?, UInt64)
    /// Writes, and reads what was there.
    case exchange(UInt64)
    /// Adds one, and reads what that makes; nothing counts as 0.
    case increment
  }

  package enum Output: Hashable, Sendable {
    case value(UInt64?)
    case written
    /// Whether it was done.
    case wasSet(Bool)
  }

  package init() {}

  package var initial: UInt64? { nil }

  package func state(after input: Input, on state: UInt64?, _ output: Output?) -> UInt64?? {
    switch input {
    case .read: return output == nil || output == .value(state) ? .some(state) : nil
    case .write(let value): return output == nil || output == .written ? .some(value) : nil
    case .compareAndSet(let expected, let value):
      let isSet = state == expected
      return output == nil || output == .wasSet(isSet) ? .some(isSet ? value : state) : nil
    case .exchange(let value): return output == nil || output == .value(state) ? .some(value) : nil
    case .increment:
      let next = (state ?? 0) + 1
      return output == nil || output == .value(next) ? .some(next) : nil
    }
  }
}
