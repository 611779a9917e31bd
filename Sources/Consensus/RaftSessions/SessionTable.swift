internal import HashTreeCollections
package import LogBuffers
package import LogFormat

/// Deduplicates client requests so that each is applied at most once (Raft section 8, dissertation
/// 6.3).
///
/// Store the table in the replicated state machine. A client that does not know the outcome of a
/// request retries with the same sequence number and receives the cached reply.
///
///     switch sessions.status(of: sequence, in: session) {
///     case .new: sessions.record(sequence, in: session, reply: apply(command))
///     ...
///
/// The contents depend only on the sequence of calls, so all replicas have the same table. The
/// table has value semantics, and copying it is O(1).
package struct SessionTable<Reply: Sendable>: Sendable {
  private struct Session: Sendable {
    /// The sequence number of the last applied request, or 0 if there is none.
    var number: UInt64
    var answer: Reply?
    /// The value of `clock` when the session was opened or last applied a request.
    var used: UInt64
  }

  /// The result of checking a request for duplication.
  package enum RequestStatus {
    /// The request has not been applied. The caller should apply it.
    case new
    /// The request was already applied and produced this reply.
    case done(Reply)
    /// The session has advanced to the given sequence number. The request may have been applied,
    /// but no reply is cached for it.
    case passed(by: UInt64)
    /// The session was evicted or never existed. The request may have been applied.
    case expired
  }

  private var sessions: TreeDictionary<UInt64, Session> = [:]
  private var last: UInt64 = 0
  /// A logical clock that orders sessions for eviction.
  private var uses: UInt64 = 0

  /// The maximum number of sessions. Exceeding it evicts the least recently used sessions.
  package static var countMax: Int { 16_384 }
  private static var partBytes: Int { 64 << 10 }

  package init() {}

  package var count: Int { sessions.count }

  /// Opens a session and returns its ID. IDs are never reused.
  package mutating func open() -> UInt64 {
    last += 1
    uses += 1
    sessions[last] = Session(number: 0, answer: nil, used: uses)
    if count > Self.countMax { expire(Self.countMax / 8) }
    return last
  }

  /// Evicts the `count` least recently used sessions. Evicting in bulk amortizes the cost of
  /// sorting.
  private mutating func expire(_ count: Int) {
    let timestamps = sessions.values.map(\.used).sorted()
    sessions = sessions.filter { $0.value.used > timestamps[count - 1] }
  }

  /// Checks whether a request has already been applied.
  ///
  /// Clients must use increasing sequence numbers and have at most one request outstanding per
  /// session.
  package func standing(of sequence: UInt64, in session: UInt64) -> RequestStatus {
    guard let session = sessions[session] else { return .expired }
    if sequence > session.number { return .new }
    if sequence == session.number, let reply = session.answer { return .done(reply) }
    return .passed(by: session.number)
  }

  /// Records the reply to a request that `status(of:in:)` reported as new.
  package mutating func finish(_ sequence: UInt64, in session: UInt64, with reply: Reply) {
    precondition(sessions[session] != nil, "cannot record a request for an unknown session")
    uses += 1
    sessions[session] = Session(number: sequence, answer: reply, used: uses)
  }
}

extension SessionTable {
  /// Serializes the table in chunks of about 64 KiB.
  ///
  /// - Parameters:
  ///   - encode: Serializes a cached reply.
  ///   - emit: Called with each chunk. Not called if no session was ever opened.
  package func encode<E: Error>(
    answers encode: (Reply) -> Bytes, _ emit: (Bytes) throws(E) -> Void
  ) throws(E) {
    guard last > 0 else { return }
    var chunk = emptyPart
    for (id, session) in sessions {
      chunk.u64(id)
      chunk.u64(session.number)
      chunk.u64(session.used)
      chunk.u8(session.answer == nil ? 0 : 1)
      if let reply = session.answer.map(encode) {
        chunk.u32(UInt32(reply.count))
        chunk.bytes(reply.span)
      }
      if chunk.count > Self.partBytes {
        var full = emptyPart
        swap(&full, &chunk)
        try emit(full.finish())
      }
    }
    try emit(chunk.finish())
  }

  private var emptyPart: ByteWriter {
    var chunk = ByteWriter(capacity: Self.partBytes + Self.partBytes / 4)
    chunk.u64(last)
    chunk.u64(uses)
    return chunk
  }

  /// Decodes one chunk and adds its sessions to the table.
  ///
  /// - Parameters:
  ///   - chunk: A chunk produced by `encode(replies:_:)`.
  ///   - decode: Deserializes a cached reply.
  /// - Throws: `FormatError` if the chunk is truncated or inconsistent.
  package mutating func add(
    _ chunk: RawSpan, answers decode: (RawSpan) throws(FormatError) -> Reply
  ) throws(FormatError) {
    var reader = ByteReader(chunk)
    last = try reader.u64()
    uses = try reader.u64()
    while reader.remaining > 0 {
      let id = try reader.u64()
      var session = Session(number: try reader.u64(), answer: nil, used: try reader.u64())
      if try reader.u8() != 0 {
        session.answer = try decode(try reader.span(Int(try reader.u32())))
      }
      guard id <= last, session.used <= uses, sessions.updateValue(session, forKey: id) == nil
      else { throw FormatError(.inconsistent, "session \(id) is duplicated or exceeds the session table's counters") }
    }
  }
}
