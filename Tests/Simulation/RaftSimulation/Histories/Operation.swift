/// A client operation in a history. All timestamps in a history must come from the same clock.
///
/// An operation without a reply has an unknown outcome. It must not be treated as failed, because
/// it may take effect at any time after its call.
package struct Operation<Input: Sendable, Output: Sendable>: Sendable {
  /// The object that the operation accesses. Operations on different keys are independent.
  package var key: String
  package var input: Input
  /// The time at which the client sent the request.
  package var begin: UInt64
  /// The result, or `nil` if the outcome is unknown.
  package var output: Output?
  /// The time at which the client received the result. Ignored if `output` is `nil`.
  package var end: UInt64

  /// Creates a completed operation.
  package init(
    key: String = "", _ input: Input, from begin: UInt64, to end: UInt64, _ output: Output
  ) {
    precondition(begin <= end, "an operation cannot end before it begins")
    self.key = key
    self.input = input
    self.begin = begin
    self.output = output
    self.end = end
  }

  /// Creates an operation with an unknown outcome.
  package init(key: String = "", _ input: Input, from begin: UInt64) {
    self.key = key
    self.input = input
    self.begin = begin
    output = nil
    end = .max
  }
}

/// The sequential specification of an object.
package protocol SequentialModel: Sendable {
  associatedtype State: Hashable
  associatedtype Input: Sendable
  associatedtype Output: Sendable

  var initial: State { get }

  /// Returns the state after an operation, or `nil` if the operation cannot produce `output`.
  ///
  /// - Parameters:
  ///   - input: The operation to apply.
  ///   - state: The state before the operation.
  ///   - output: The observed result, or `nil` if it is unknown. The model must accept every
  ///     operation whose result is unknown.
  func state(after input: Input, on state: State, _ output: Output?) -> State?
}

/// An integer register that is initially empty.
package struct RegisterModel: SequentialModel {
  package enum Input: Hashable, Sendable {
    case read
    case write(UInt64)
    /// Writes the second value if the register holds the first.
    case compareAndSet(UInt64?, UInt64)
    /// Writes a value and returns the previous value.
    case exchange(UInt64)
    /// Adds 1 and returns the new value. An empty register counts as 0.
    case increment
  }

  package enum Output: Hashable, Sendable {
    case value(UInt64?)
    case written
    /// Whether a compare-and-set succeeded.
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
