public import LogBuffers

/// The type of a log entry.
///
/// Values below 128 are reserved for raftlog. Applications may define kinds from 128 through 255.
public struct EntryKind: RawRepresentable, Hashable, Sendable {
  /// The value stored on disk.
  public var rawValue: UInt8

  /// Creates a kind from its stored value.
  public init(rawValue: UInt8) { self.rawValue = rawValue }

  /// Application data.
  public static let data = EntryKind(rawValue: 1)
  /// The empty entry that a new leader appends (Raft section 8).
  public static let noop = EntryKind(rawValue: 2)
  /// A cluster configuration (Raft dissertation, chapter 4).
  public static let configuration = EntryKind(rawValue: 3)
  /// An entry that a cluster appends for itself, such as a trim or a change of version.
  public static let control = EntryKind(rawValue: 4)
}

extension EntryKind: CustomStringConvertible {
  /// The name of a predefined kind, or `kind-<rawValue>` for any other kind.
  public var description: String {
    switch self {
    case .data: "data"
    case .noop: "noop"
    case .configuration: "configuration"
    case .control: "control"
    default: "kind-\(rawValue)"
    }
  }
}

/// A log entry.
public struct Entry: Hashable, Sendable {
  /// The entry's index in the log, starting at 1.
  public var index: LogIndex
  /// The term of the leader that created the entry. Terms never decrease along the log.
  public var term: Term
  /// The time at which the entry was appended.
  public var time: LogTime
  /// The type of the entry, which determines how its payload is interpreted.
  public var kind: EntryKind
  /// The uncompressed contents of the entry, which may be empty.
  public var payload: Bytes
  /// The CRC32C of `payload`.
  public var checksum: UInt32

  /// Creates an entry with a precomputed checksum. The checksum is not verified.
  public init(
    index: LogIndex, term: Term, time: LogTime = .epoch, kind: EntryKind, payload: Bytes,
    checksum: UInt32
  ) {
    self.index = index
    self.term = term
    self.time = time
    self.kind = kind
    self.payload = payload
    self.checksum = checksum
  }

  /// Creates an entry and computes the checksum of its payload.
  public init(
    index: LogIndex, term: Term, time: LogTime = .epoch, kind: EntryKind = .data, payload: Bytes
  ) {
    self.init(
      index: index, term: term, time: time, kind: kind, payload: payload,
      checksum: CRC32C.checksum(payload.span))
  }
}
