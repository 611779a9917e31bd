public import LogBuffers
public import LogStorage

/// Serializes the commands and outputs of a state machine.
///
/// A node halts at a command that it cannot decode, so give a new kind of command a version; see
/// `StateMachineProtocol.requiredVersion(for:)`.
public struct CommandCodec<Command, Output>: Sendable {
  package let command: LogCodec<Command>
  let output: LogCodec<Output>?

  /// Combines two codecs.
  ///
  /// - Parameters:
  ///   - command: Serializes commands for the log.
  ///   - output: Serializes the outputs of commands that have an idempotency key. If it is `nil` or
  ///     throws, a repeated command is still not applied again, but fails with `unknownOutput`.
  public init(command: LogCodec<Command>, output: LogCodec<Output>?) {
    var command = command
    // Once it is committed, a command that cannot be decoded would halt every node.
    command.verifiesEntries = true
    self.command = command
    self.output = output
  }
}

extension CommandCodec where Command: Codable & Sendable, Output: Codable & Sendable {
  /// Stores commands and outputs as JSON. A node halts at a command with a field that it does not
  /// know. It accepts such a field in a cached output, which does not affect the state.
  public static var json: Self {
    Self(command: .json(Command.self), output: .json(Output.self, ignoringUnknownFields: true))
  }
}

extension CommandCodec where Command: Codable & Sendable, Output == Void {
  /// Stores commands as JSON, for a state machine without outputs.
  public static var json: Self {
    Self(command: .json(Command.self), output: LogCodec(encode: { _ in Bytes() }, decode: { _ in }))
  }
}

extension CommandCodec {
  /// Explains why `json` does not apply to a state machine.
  @available(*, unavailable, message: "Command must be Codable, and Output must be Codable or Void")
  public static var json: Self { fatalError("an unavailable property cannot be called") }
}

extension CommandCodec<Bytes, Bytes> {
  /// Stores commands and outputs unchanged.
  public static var bytes: Self { Self(command: .bytes, output: .bytes) }
}
