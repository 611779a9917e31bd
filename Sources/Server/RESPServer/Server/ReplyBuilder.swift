import LogFormat
import RESPCodec
import RESPKeyspace

/// Builds the output of an operation on the state machine lane, within the clients' memory budget.
///
/// The event loop charges a client for its replies only when they arrive. By then, the lane could
/// have encoded a large reply for each of thousands of clients, so it reserves the memory first.
/// `ClientHandler.finish` takes over the reservation.
struct ReplyBuilder {
  private let clients: ClientRegistry
  private let version: ProtocolVersion
  /// For `EXEC`, the transaction whose precomputed replies are merged into the reply.
  private let transaction: QueuedTransaction?
  /// The memory that the client used when its operation started.
  private let clientBytes: Int
  /// The size of the replies that may still be added without a reservation.
  private var unreservedBytes = OutboundReply.smallBytesMax
  private(set) var output = ClientOperation.Output(replies: [])

  /// The number of reply bytes after which an operation defers its remaining requests.
  static let bytesMax = 4 << 20

  init(
    _ clients: ClientRegistry, _ version: ProtocolVersion, _ transaction: QueuedTransaction?,
    clientBytes: Int
  ) {
    (self.clients, self.version, self.transaction) = (clients, version, transaction)
    self.clientBytes = clientBytes
  }

  private mutating func reserve(_ bytes: Int) -> Bool {
    guard clients.charge(bytes, clientTotal: clientBytes + output.reservedBytes + bytes) else {
      _ = clients.charge(-bytes, clientTotal: 0)
      return false
    }
    output.reservedBytes += bytes
    return true
  }

  private mutating func pinRecords(of reply: PendingReply) {
    reply.forEachRecordList { output.pinIndex = min(output.pinIndex, $0.indexMin) }
  }

  /// Adds a reply. Returns `false` if the budget has no room for it now.
  mutating func add(_ reply: Reply, isOfWrite: Bool = false) -> Bool {
    var reply = reply
    if let transaction, case .array(let items) = reply { reply = transaction.mergeReplies(items) }
    let (version, limit) = (version, clients.memoryBytesMax)
    guard
      let outbound = OutboundReply(
        reply, version, bytesMax: limit, smallBytesMax: max(unreservedBytes, 256),
        isOfWrite: isOfWrite,
        reserve: { reserve($0) })
    else { return false }
    if unreservedBytes > 0 { unreservedBytes -= reply.estimatedSize }
    if case .streamed = outbound { pinRecords(of: .ready(reply)) }
    output.replies.append(outbound)
    return true
  }

  /// Evaluates the replies of an applied transaction until their size reaches about `bytesMax`. The
  /// others become the output's remainder. Replies that the budget has no room for become errors.
  mutating func add(_ pending: [PendingReply], at index: LogIndex) {
    output.index = index
    PendingReply.evaluate(pending, bytesMax: Self.bytesMax) { reply in
      if !add(reply, isOfWrite: true) { output.replies.append(.small(.dropped, version)) }
    }
    guard output.replies.count < pending.count else { return }
    var rest = pending[output.replies.count...].map(\.detached)
    var bytes = PendingReply.retainedBytes(of: rest)
    // A transaction without an index is a remainder, whose memory the client was already charged.
    if index > 0, !reserve(bytes) {
      // The first results may still fit.
      var results: [PendingReply] = []
      PendingReply.evaluate(rest, bytesMax: clients.memoryBytesMax / 4) { reply in
        let size = reply.estimatedSize
        results.append(.ready(size <= 256 || reserve(size) ? reply : .dropped))
      }
      results += rest[results.count...].map { reply in
        guard case .ready(let ready) = reply, ready.estimatedSize <= 256 else {
          return .ready(.dropped)
        }
        return reply
      }
      rest = results
      bytes = PendingReply.retainedBytes(of: rest)
    }
    for reply in rest { pinRecords(of: reply) }
    output.remainder = .replies(rest, bytes: bytes)
  }
}

extension Reply {
  /// The reply to a read for which the clients' memory budget has no room.
  static let noReplyMemory = Reply.error(
    "OVERLOADED the node has no memory for the reply, because other clients' requests and replies use it; "
      + "try again")

  fileprivate static let dropped = Reply.error(
    "REPLYDROPPED the request was executed, but the node has no memory for its reply; read less "
      + "data per pipeline")
}
