// SessionMachine: a state machine around another one, which is given each request of a client once, however often that is
// sent (Raft section 8, dissertation 6.3).
//
// What must always hold: sessions are a part of the state: they are in each snapshot, and come back with it.
//
// An entry of a session begins with eight bytes, of which the first is in no text. The last says what it is: 0 begins a session;
// 1 is a request: the session's number and its own follow (u64 each), and then the command for the machine within. Any other
// entry is a command as it is.

public import LogBuffers
public import LogFormat
public import RaftNode
import RaftSessions

/// What a state machine gives back, and can be kept until nobody asks for it again.
public protocol StorableOutput: Sendable {
  var stored: Bytes { get }
  /// - Throws: for what `stored` never gave.
  init(stored: Bytes) throws
}

/// A machine with sessions.
///
///     let log = try ReplicatedLog(settings, machine: SessionMachine(Counter()))
///     var session = try await log.openSession()
///     let value = try await session.perform(Bytes("up"))      // up once, whatever happens on the way
///
/// What `ReplicatedLog.perform` and `append` write is for the machine within, too, and has nobody to see that it is done once:
/// a log may have had entries before it had sessions.
public struct SessionMachine<Base: StateMachine>: StateMachine where Base.Output: StorableOutput {
  public enum Output: Sendable {
    /// A session, and its number.
    case opened(UInt64)
    /// What the machine within has made of the request, now or when it came first.
    case done(Base.Output)
    /// Others of the session have followed the request, or the session is gone: nobody knows any more whether it was done.
    case forgotten
  }

  /// The machine within.
  public private(set) var base: Base
  private var sessions = SessionTable<Base.Output>()

  /// - Parameter base: a machine that keeps nothing by itself: it would be further than its sessions after a restart.
  public init(_ base: Base) {
    precondition(base.appliedIndex == 0, "a machine that keeps its state cannot have sessions")
    self.base = base
  }

  public mutating func apply(_ entry: CommittedEntry) throws -> Output {
    switch SessionEntry(entry.payload) {
    case nil: return .done(try base.apply(entry))
    case .open: return .opened(sessions.open())
    case .request(let session, let number, let command):
      switch sessions.standing(of: number, in: session) {
      case .new:
        var inner = entry
        inner.payload = command
        // It is kept for whoever may ask once more.
        inner.isAwaited = true
        let output = try base.apply(inner)
        sessions.finish(number, in: session, with: output)
        return .done(output)
      case .done(let output): return .done(output)
      case .passed, .expired: return .forgotten
      }
    }
  }

  public mutating func didApplyBatch(at index: LogIndex) throws {
    try base.didApplyBatch(at: index)
  }
  public var allowsAutomaticSnapshots: Bool { base.allowsAutomaticSnapshots }
  public static var snapshots: SnapshotPolicy { Base.snapshots }

  public func capture() throws -> StateCapture {
    let (sessions, base) = (sessions, try base.capture())
    return { state in
      try sessions.encode(answers: \.stored) { part throws in try state.write(record: part) }
      try state.write(record: Bytes())
      try base(&state)
    }
  }

  public mutating func restore(_ state: inout StateReader) throws {
    var restored = SessionTable<Base.Output>()
    // An empty record ends them.
    while let part = try state.record(), !part.isEmpty {
      try restored.add(part.span) { bytes throws(FormatError) in
        do {
          return try Base.Output(stored: Bytes(copying: bytes))
        } catch {
          throw FormatError(.inconsistent, "an output that is none: \(error)")
        }
      }
    }
    try base.restore(&state)
    sessions = restored
  }
}

/// What stands in an entry for a machine with sessions.
enum SessionEntry {
  case open
  case request(session: UInt64, number: UInt64, Bytes)

  private static let openMark: UInt64 = 0x006f_6973_7365_73ff
  private static let requestMark = openMark | 1 << 56

  /// Nil for an entry that belongs to no session.
  init?(_ payload: Bytes) {
    var reader = ByteReader(payload.span)
    switch try? reader.u64() {
    case Self.openMark where reader.remaining == 0: self = .open
    case Self.requestMark:
      guard let session = try? reader.u64(), let number = try? reader.u64() else { return nil }
      self = .request(
        session: session, number: number, payload[reader.offset..<payload.count])
    default: return nil
    }
  }

  var encoded: Bytes {
    var writer = ByteWriter(capacity: 64)
    switch self {
    case .open: writer.u64(Self.openMark)
    case .request(let session, let number, let command):
      writer.u64(Self.requestMark)
      writer.u64(session)
      writer.u64(number)
      writer.bytes(command.span)
    }
    return writer.finish()
  }
}

extension Bytes: StorableOutput {
  public var stored: Bytes { self }
  public init(stored: Bytes) { self = stored }
}

extension Int: StorableOutput {
  public var stored: Bytes { Bytes("\(self)") }

  public init(stored: Bytes) throws {
    guard let value = Int(stored.text) else { throw StateError(description: "no number") }
    self = value
  }
}

extension String: StorableOutput {
  public var stored: Bytes { Bytes(self) }
  public init(stored: Bytes) { self = stored.text }
}
