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
///
/// The table is bounded in bytes. It drops large replies but keeps their sequence numbers, so the
/// request is still not applied twice. The limits are constants, because replicas must agree.
package struct SessionTable<Reply: SessionReply>: Sendable {
  private struct Session: Sendable {
    /// The sequence number of the last applied request, or 0 if there is none.
    var lastSequence: UInt64
    var reply: Reply?
    /// The value of `clock` when the session was opened or last applied a request.
    var lastUsed: UInt64
  }

  /// The result of checking a request for duplication.
  package enum RequestStatus {
    /// The request has not been applied. The caller should apply it.
    case new
    /// The request was already applied and produced this reply.
    case duplicate(Reply)
    /// The request was already applied, but its reply was dropped to bound the table's size.
    case replyDropped
    /// The session has advanced to the given sequence number. The request may have been applied,
    /// but no reply is cached for it.
    case superseded(by: UInt64)
    /// The session was evicted or never existed. The request may have been applied.
    case expired
  }

  private var sessions: TreeDictionary<UInt64, Session> = [:]
  private(set) var lastSessionID: UInt64 = 0
  /// A logical clock that orders sessions for eviction.
  private var clock: UInt64 = 0
  /// The sessions whose replies are larger than `smallReplyBytesMax`.
  private var largeReplies: TreeSet<UInt64> = []
  /// The total size of the replies of `largeReplies`.
  package private(set) var largeReplyBytes = 0
  /// The total size of the other replies.
  private(set) var smallReplyBytes = 0
  /// The total size of the replies that have been stored, including those dropped since.
  private(set) var addedReplyBytes = 0

  /// The maximum number of sessions. Exceeding it evicts the least recently used sessions.
  package static var countMax: Int { 16_384 }
  /// Replies up to this size are kept as long as their session.
  package static var smallReplyBytesMax: Int { 256 }
  /// Larger replies are not cached.
  package static var replyBytesMax: Int { 1 << 20 }
  /// The total size of the large replies, beyond which the oldest are dropped.
  package static var largeReplyBytesMax: Int { 16 << 20 }
  private static var chunkBytes: Int { 64 << 10 }

  package init() {}

  package var count: Int { sessions.count }

  /// Opens a session and returns its ID. IDs are never reused.
  package mutating func open() -> UInt64 {
    lastSessionID += 1
    clock += 1
    sessions[lastSessionID] = Session(lastSequence: 0, reply: nil, lastUsed: clock)
    if count > Self.countMax { evict(Self.countMax / 8) }
    return lastSessionID
  }

  /// Ends all sessions. Later sessions have IDs above `id` and above all earlier IDs.
  package mutating func removeAll(skippingIDsThrough id: UInt64) {
    (sessions, largeReplies, largeReplyBytes, smallReplyBytes) = ([:], [], 0, 0)
    lastSessionID = max(lastSessionID, id)
  }

  /// Evicts the `count` least recently used sessions. Evicting in bulk amortizes the cost of
  /// sorting.
  private mutating func evict(_ count: Int) {
    let timestamps = sessions.values.map(\.lastUsed).sorted()
    for (id, session) in sessions where session.lastUsed <= timestamps[count - 1] {
      store(nil, as: id)
    }
  }

  /// Replaces or removes a session, and keeps the account of large replies.
  private mutating func store(_ session: Session?, as id: UInt64) {
    var session = session
    let oldBytes = sessions[id]?.reply?.memoryBytes ?? 0
    if largeReplies.remove(id) != nil {
      largeReplyBytes -= oldBytes
    } else {
      smallReplyBytes -= oldBytes
    }
    let bytes = session?.reply?.memoryBytes ?? 0
    if bytes > Self.replyBytesMax {
      session?.reply = nil
    } else if bytes > Self.smallReplyBytesMax {
      largeReplies.insert(id)
      largeReplyBytes += bytes
    } else {
      smallReplyBytes += bytes
    }
    if session?.reply != nil { addedReplyBytes += bytes }
    sessions[id] = session
    dropLargeReplies(aboveBytes: Self.largeReplyBytesMax)
  }

  /// If the large replies take more than `limit`, drops the oldest until they take three quarters of
  /// it. Dropping in bulk amortizes the cost of sorting.
  mutating func dropLargeReplies(aboveBytes limit: Int) {
    guard largeReplyBytes > limit else { return }
    let oldestFirst = largeReplies.map { (sessions[$0]!.lastUsed, $0) }.sorted { $0 < $1 }
    for (_, id) in oldestFirst where largeReplyBytes > limit / 4 * 3 {
      largeReplies.remove(id)
      largeReplyBytes -= sessions[id]!.reply.take()!.memoryBytes
    }
  }

  /// Checks whether a request has already been applied.
  ///
  /// Clients must use increasing sequence numbers and have at most one request outstanding per
  /// session.
  package func status(of sequence: UInt64, in session: UInt64) -> RequestStatus {
    guard let session = sessions[session] else { return .expired }
    if sequence > session.lastSequence { return .new }
    guard sequence == session.lastSequence, sequence > 0 else {
      return .superseded(by: session.lastSequence)
    }
    return session.reply.map(RequestStatus.duplicate) ?? .replyDropped
  }

  /// Records the reply to a request that `status(of:in:)` reported as new. Pass `nil` for a reply
  /// that is too large to cache.
  package mutating func record(_ sequence: UInt64, in session: UInt64, reply: Reply?) {
    precondition(sessions[session] != nil, "cannot record a request for an unknown session")
    clock += 1
    store(Session(lastSequence: sequence, reply: reply, lastUsed: clock), as: session)
  }
}

extension SessionTable {
  /// Serializes the table in chunks of about 64 KiB.
  ///
  /// - Parameters:
  ///   - encode: Serializes a cached reply.
  ///   - emit: Called with each chunk. Not called if no session was ever opened.
  package func encode<E: Error>(
    replies encode: (Reply) -> Bytes, _ emit: (Bytes) throws(E) -> Void
  ) throws(E) {
    guard lastSessionID > 0 else { return }
    var chunk = emptyChunk
    // Sort the sessions, because their order in the table differs between processes.
    for (id, session) in sessions.sorted(by: { $0.key < $1.key }) {
      chunk.u64(id)
      chunk.u64(session.lastSequence)
      chunk.u64(session.lastUsed)
      chunk.u8(session.reply == nil ? 0 : 1)
      if let reply = session.reply.map(encode) {
        chunk.u32(UInt32(reply.count))
        chunk.bytes(reply.span)
      }
      if chunk.count > Self.chunkBytes {
        var full = emptyChunk
        swap(&full, &chunk)
        try emit(full.finish())
      }
    }
    try emit(chunk.finish())
  }

  private var emptyChunk: ByteWriter {
    var chunk = ByteWriter(capacity: Self.chunkBytes + Self.chunkBytes / 4)
    chunk.u64(lastSessionID)
    chunk.u64(clock)
    return chunk
  }

  /// Decodes one chunk and adds its sessions to the table.
  ///
  /// - Parameters:
  ///   - chunk: A chunk produced by `encode(replies:_:)`.
  ///   - decode: Deserializes a cached reply.
  /// - Throws: `FormatError` if the chunk is truncated or inconsistent.
  package mutating func load(
    _ chunk: RawSpan, replies decode: (RawSpan) throws(FormatError) -> Reply
  ) throws(FormatError) {
    var reader = ByteReader(chunk)
    lastSessionID = try reader.counter()
    clock = try reader.counter()
    while reader.remaining > 0 {
      let id = try reader.u64()
      var session = Session(lastSequence: try reader.u64(), reply: nil, lastUsed: try reader.u64())
      if try reader.u8() != 0 {
        session.reply = try decode(try reader.span(Int(try reader.u32())))
      }
      guard id <= lastSessionID, session.lastUsed <= clock, sessions[id] == nil else {
        throw FormatError(
          .inconsistent, "session \(id) is duplicated or exceeds the session table's counters")
      }
      store(session, as: id)
    }
  }
}
