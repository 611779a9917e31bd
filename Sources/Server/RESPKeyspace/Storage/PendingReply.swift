// PendingReply: what a client is told of a request, looked up once it can hear it.
//
// What must always hold: a transaction costs nodes of which nobody asked it no more than what it changes, and the one that
// was asked no more than `bytesMax` besides; whoever is told something hears of the keys as they were at that place in the
// order, whenever that is.

package import RESPCodec

package enum PendingReply: Sendable {
  /// It was a change.
  case done(Reply)
  /// What is asked behind the last change, and the keys as they were then: a copy that shares what is the same.
  case query(ReadCommand, Keyspace)
  /// The answers to an EXEC, which are one.
  case exec([PendingReply])
}

extension PendingReply {
  /// Bytes that are looked at for one answer. Who asks for more has to ask for less at a time.
  static let bytesMax = 64 << 20

  /// Roughly what the answers take that are there already.
  package var size: Int {
    switch self {
    case .done(let reply): reply.size
    case .query: 0
    case .exec(let items): items.reduce(0) { $0 + $1.size }
    }
  }

  /// Looks the answer up. What a change has answered is in it however long it is, for it may be nowhere else any more.
  package var reply: Reply {
    var room = Self.bytesMax
    return reply(within: &room)
  }

  private func reply(within room: inout Int) -> Reply {
    switch self {
    case .done(let reply):
      room -= reply.size
      return reply
    case .query(let query, let keyspace): return keyspace.answer(query, &room)
    case .exec(let items): return .array(items.map { $0.reply(within: &room) })
    }
  }

  /// Looks up the first answer, and more until it has looked at so many bytes.
  ///
  /// - Parameters:
  ///   - pending: one at least.
  ///   - bytesMax: what it takes before the rest has to wait.
  ///   - tell: is given each answer.
  package static func lookUp(
    _ pending: [PendingReply], bytesMax: Int = .max, _ tell: (Reply) -> Void
  ) {
    lookUp(pending, bytesMax, tell)
  }

  fileprivate static func lookUp(
    _ pending: some Sequence<PendingReply>, _ bytesMax: Int, _ tell: (Reply) -> Void
  ) {
    var bytes = 0
    for next in pending {
      var room = Self.bytesMax
      tell(next.reply(within: &room))
      bytes += Self.bytesMax - room
      if bytes >= bytesMax { return }
    }
  }
}

extension Keyspace {
  /// Answers the first of these requests, and more until it has looked at so many bytes.
  ///
  /// - Parameters:
  ///   - requests: one at least, and none of them changes anything.
  ///   - bytesMax: what it takes before the rest has to wait.
  ///   - tell: is given each answer.
  package func answer(
    _ requests: [Request], bytesMax: Int = .max, _ tell: (Reply) -> Void
  ) {
    let answers = requests.lazy.map { request -> PendingReply in
      switch request {
      case .command(let words): pending(words)
      case .exec(let commands): .exec(commands.map(pending))
      }
    }
    PendingReply.lookUp(answers, bytesMax, tell)
  }

  private func pending(_ arguments: [[UInt8]]) -> PendingReply {
    do throws(CommandError) {
      guard case .query(let query) = try Command(arguments) else {
        preconditionFailure("what writes goes through the log")
      }
      return .query(query, self)
    } catch {
      return .done(error.reply)
    }
  }
}
