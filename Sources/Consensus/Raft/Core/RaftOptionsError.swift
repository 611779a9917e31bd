/// The reason why ``RaftOptions/validate()`` rejected a set of options.
public struct RaftOptionsError: Error, Hashable, Sendable, CustomStringConvertible {
  /// A category of invalid option.
  public enum Code: Hashable, Sendable {
    /// A value is below its fixed minimum.
    case outOfRange
    /// A value is incompatible with another option.
    case conflict
  }

  /// The category of the error.
  public let code: Code
  /// The name of the invalid property of ``RaftOptions``.
  public let option: String
  /// A human-readable explanation.
  public let message: String

  init(_ code: Code, option: String, _ message: String) {
    self.code = code
    self.option = option
    self.message = message
  }

  /// The same text as `message`.
  public var description: String { message }
}
