/// Describes a message that no correct peer would send.
public struct ProtocolViolation: Error, Hashable, Sendable, CustomStringConvertible {
  /// A rule of the protocol that a message can violate.
  public enum Code: Hashable, Sendable {
    /// The sender's ID is 0 or equal to the recipient's.
    case invalidSender
    /// The term is out of range, or contradicts the vote request that it accompanies.
    case invalidTerm
    /// An AppendEntries request describes entries that no log can contain.
    case invalidEntries
    /// A chunk's byte range is empty or outside its file, or the file's indices or terms are
    /// invalid.
    case invalidChunk
    /// A reply acknowledges entries or bytes that cannot have been sent.
    case invalidReply
    /// Replies from one member carry different boots with the same boot counter. This means that
    /// the member's data directory was copied or restored from a backup.
    case conflictingBoots
    /// The contents of a comparison message cannot be decoded.
    case invalidComparison
  }

  /// The rule that was violated.
  public let code: Code
  /// A human-readable explanation.
  public let message: String

  package init(_ code: Code, _ message: String) {
    self.code = code
    self.message = message
  }

  /// The same text as `message`.
  public var description: String { message }
}
