public import LogBuffers
public import RaftRuntime
public import LogFormat
public import RaftNode
import RaftSessions

/// A state machine output that can be saved in a snapshot. Each session stores the output of its
/// latest command, and returns that output again if the client retries the command.
public protocol StorableOutput: Sendable {
  /// The encoded output.
  var stored: Bytes { get }
  /// Decodes an output.
  ///
  /// - Throws: If the bytes were not produced by `stored`.
  init(stored: Bytes) throws
}

/// Wraps a state machine so that each client request is applied once, however often it is sent
/// (Raft paper section 8, dissertation 6.3).
///
///     let log = try ReplicatedLog(options, machine: SessionMachine(Counter()))
///     var session = try await log.openSession()
///     let value = try await session.perform(Bytes("up"))
///
/// The sessions are part of the replicated state and are included in every snapshot.
///
/// Entries that are submitted without a session, through `ReplicatedLog.perform` or `append`, reach
/// the wrapped state machine without deduplication. An application can therefore adopt sessions
/// even if its log already contains such entries.
public struct SessionMachine<Base: StateMachine>: StateMachine where Base.Output: StorableOutput {
  /// The result of applying an entry.
  public enum Output: Sendable {
    /// A session was opened with this ID.
    case opened(UInt64)
    /// The wrapped state machine's output. A duplicate request receives the original output.
    case applied(Base.Output)
    /// The outcome is no longer known, because the session has expired or has made later requests.
    case expired
  }

  /// The wrapped state machine.
  public private(set) var base: Base
  private var sessions = SessionTable<Base.Output>()

  /// Adds sessions to a state machine.
  ///
  /// - Parameter base: The state machine to wrap. It must not persist its own state. After a
  ///   restart, the session table is rebuilt by replaying the log, which would apply commands to a
  ///   persistent state machine a second time.
  public init(_ base: Base) {
    precondition(base.appliedIndex == 0, "a persistent state machine cannot use sessions")
    self.base = base
  }

  /// Opens a session, or passes a command to the wrapped state machine unless it is a duplicate.
  public mutating func apply(_ entry: CommittedEntry) throws -> Output {
    switch SessionEntry(entry.payload) {
    case nil: return .applied(try base.apply(entry))
    case .open: return .opened(sessions.open())
    case .request(let session, let number, let command):
      switch sessions.status(of: number, in: session) {
      case .new:
        var inner = entry
        inner.payload = command
        // Every node needs the output, because the client may retry on any of them.
        inner.isAwaited = true
        let output = try base.apply(inner)
        sessions.record(number, in: session, reply: output)
        return .applied(output)
      case .duplicate(let output): return .applied(output)
      case .superseded, .expired: return .expired
      }
    }
  }

  /// Forwards the call to the wrapped state machine.
  public mutating func didApplyBatch(at index: LogIndex) throws {
    try base.didApplyBatch(at: index)
  }
  /// Whether the wrapped state machine allows automatic snapshots.
  public var allowsAutomaticSnapshots: Bool { base.allowsAutomaticSnapshots }
  /// The wrapped state machine's snapshot policy.
  public static var snapshots: SnapshotPolicy { Base.snapshots }

  /// Captures the session table, followed by the wrapped state machine's state.
  public func capture() throws -> StateCapture {
    let (sessions, base) = (sessions, try base.capture())
    return { state in
      try sessions.encode(replies: \.stored) { chunk throws in try state.write(record: chunk) }
      try state.write(record: Bytes())
      try base(&state)
    }
  }

  /// Restores the session table and the wrapped state machine.
  public mutating func restore(_ state: inout StateReader) throws {
    var restored = SessionTable<Base.Output>()
    // An empty record terminates the session table.
    while let chunk = try state.readRecord(), !chunk.isEmpty {
      try restored.load(chunk.span) { bytes throws(FormatError) in
        do {
          return try Base.Output(stored: Bytes(copying: bytes))
        } catch {
          throw FormatError(.inconsistent, "cannot decode a stored output: \(error)")
        }
      }
    }
    try base.restore(&state)
    sessions = restored
  }
}

/// The payload of an entry that belongs to a session.
///
/// It starts with an eight-byte prefix whose first byte, 0xFF, never occurs in UTF-8. The last byte
/// of the prefix is 0 to open a session, or 1 for a request. A request continues with the session
/// ID (u64), the request number (u64) and the command. Any other payload is a plain command.
enum SessionEntry {
  case open
  case request(session: UInt64, number: UInt64, Bytes)

  private static let openPrefix: UInt64 = 0x006f_6973_7365_73ff
  private static let requestPrefix = openPrefix | 1 << 56

  /// Returns nil for a plain command.
  init?(_ payload: Bytes) {
    var reader = ByteReader(payload.span)
    switch try? reader.u64() {
    case Self.openPrefix where reader.remaining == 0: self = .open
    case Self.requestPrefix:
      guard let session = try? reader.u64(), let number = try? reader.u64() else { return nil }
      self = .request(
        session: session, number: number, payload[reader.offset..<payload.count])
    default: return nil
    }
  }

  var encoded: Bytes {
    var writer = ByteWriter(capacity: 64)
    switch self {
    case .open: writer.u64(Self.openPrefix)
    case .request(let session, let number, let command):
      writer.u64(Self.requestPrefix)
      writer.u64(session)
      writer.u64(number)
      writer.bytes(command.span)
    }
    return writer.finish()
  }
}

extension Bytes: StorableOutput {
  /// The bytes, unchanged.
  public var stored: Bytes { self }
  /// Uses the stored bytes unchanged.
  public init(stored: Bytes) { self = stored }
}

extension Int: StorableOutput {
  /// The value as decimal text.
  public var stored: Bytes { Bytes("\(self)") }

  /// Parses decimal text, and throws `StateError` if it is not an integer.
  public init(stored: Bytes) throws {
    guard let value = Int(stored.text) else {
      throw StateError(description: "the stored output is not an integer")
    }
    self = value
  }
}

extension String: StorableOutput {
  /// The string as UTF-8.
  public var stored: Bytes { Bytes(self) }
  /// Decodes the stored bytes as UTF-8.
  public init(stored: Bytes) { self = stored.text }
}
