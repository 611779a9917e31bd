import RESPCodec

extension Reply: SessionReply {
  package var memoryBytes: Int {
    // An element has an allocation of its own, and a slot in an array that may be half empty.
    switch self {
    case .array(let items), .set(let items): items.reduce(16) { $0 + 80 + $1.memoryBytes }
    case .map(let pairs), .pairs(let pairs):
      pairs.reduce(16) { $0 + 160 + $1.key.memoryBytes + $1.value.memoryBytes }
    default: estimatedSize
    }
  }
}

/// Identifies a request in a client session.
package struct RequestNumber: Hashable, Sendable {
  package let session: UInt64
  package let number: UInt64

  package init(session: UInt64, number: UInt64) { (self.session, self.number) = (session, number) }

  /// Parses two arguments, which must exist.
  package init(_ arguments: inout Arguments) throws(CommandError) {
    guard let session = Int64(decimal: arguments.next()),
      let number = Int64(decimal: arguments.next()), session > 0, number > 0
    else { throw CommandError("ERR session ID and request number must be positive integers") }
    self.init(session: UInt64(session), number: UInt64(number))
  }
}

/// A `RAFT SESSION` command, which makes a write safe to retry (Raft dissertation 6.3).
package indirect enum SessionRequest: Hashable, Sendable {
  /// `RAFT SESSION` opens a session and returns its ID.
  case open
  /// `RAFT SESSION <session> <number> <command> ...` executes a write at most once. A retry of the
  /// session's latest request returns the original reply.
  case perform(WriteCommand, RequestNumber)

  /// Returns whether `arguments` starts with `RAFT SESSION`, without validating the remainder.
  package static func matches(_ arguments: [[UInt8]]) -> Bool {
    arguments.count > 1 && arguments[0].matchesKeyword("RAFT")
      && arguments[1].matchesKeyword("SESSION")
  }

  /// Parses the arguments that follow `RAFT SESSION`.
  init(_ arguments: inout Arguments) throws(CommandError) {
    if arguments.isAtEnd {
      self = .open
      return
    }
    guard arguments.remaining > 2 else { throw .arity("raft|session") }
    let number = try RequestNumber(&arguments)
    guard !arguments.consumeSessionPrefix(), case .write(let write) = try Command(&arguments) else {
      throw CommandError("ERR only write commands can run in a session")
    }
    self = .perform(write, number)
  }
}

extension Keyspace {
  mutating func apply(_ request: SessionRequest, at time: UInt64) -> Reply {
    switch request {
    case .open: return .integer(Int64(sessions.open()))
    case .perform(let write, let request):
      if let reply = replyToRetry(of: request) { return reply }
      let reply = apply(write, at: time)
      record(reply, for: request)
      return reply
    }
  }

  /// Caches the reply to a new request.
  mutating func record(_ reply: Reply, for request: RequestNumber) {
    // Measure first, because a range of any length has a small `RecordList`. Other deferred parts
    // are already references, from a cached reply within a transaction.
    var bytes = 0
    reply.forEachDeferred {
      bytes += (($0 as? RecordList)?.count ?? 0) * MemoryLayout<StreamID>.size
    }
    // A cached value makes the next `APPEND` copy it, so one entry must not cache without limit.
    let size = reply.estimatedSize
    entryWork.cachedBytes += min(size, SessionTable<Reply>.replyBytesMax)
    let cached =
      bytes > SessionTable<Reply>.replyBytesMax || size > 256 && entryWork.cachedBytes > 64 << 20
      ? nil : reply.replacingDeferred { ($0 as? RecordList).map(RecordReferences.init) ?? $0 }
    sessions.record(request.number, in: request.session, reply: cached)
  }

  /// Replaces the record IDs in a cached reply with the records at their current locations.
  func resolve(cached reply: Reply) -> Reply {
    reply.replacingDeferred { ($0 as? RecordReferences)?.resolve(in: self) ?? $0 }
  }

  /// Returns the reply to a request that must not be executed, or `nil` if the request is new. Pass
  /// it to `resolve(cached:)` before sending it.
  func replyToRetry(of request: RequestNumber) -> Reply? {
    let (number, session) = (request.number, request.session)
    return switch sessions.status(of: number, in: session) {
    case .new: nil
    case .duplicate(let reply): reply
    case .replyDropped:
      .error(
        "REPLYDROPPED request \(number) was executed, but its reply was too large to keep; "
          + "continue with the next request number")
    case .superseded(let last):
      .error(
        "ERR request superseded by request \(last); it may have been executed, but its reply "
          + "is no longer available"
      )
    case .expired:
      .error(
        "SESSIONEXPIRED session \(session) has expired or does not exist; the request may have "
          + "been executed earlier"
      )
    }
  }
}
