// RAFT SESSION: requests that are carried out once, however often they are sent (dissertation 6.3).
//
//   RAFT SESSION                       begins a session: its number
//   RAFT SESSION session number command ...    the command's answer; sent again with the same number, the same answer

import RESPCodec
import RaftSessions

package indirect enum SessionRequest: Hashable, Sendable {
  case open
  case perform(WriteCommand, number: UInt64, session: UInt64)

  /// True for a request that is one of these, whether or not it is well.
  package static func isMeant(by words: [[UInt8]]) -> Bool {
    words.count > 1 && words[0].isWord("RAFT") && words[1].isWord("SESSION")
  }

  /// Takes what follows `RAFT SESSION`.
  init(_ arguments: inout Arguments) throws(CommandError) {
    if arguments.isAtEnd {
      self = .open
      return
    }
    guard arguments.remaining > 2 else { throw .arity("raft|session") }
    guard let session = Int64(decimal: arguments.next()),
      let number = Int64(decimal: arguments.next()), session > 0, number > 0
    else { throw CommandError("ERR a session and its requests have numbers of 1 or more") }
    guard !arguments.takeSession(), case .change(let change) = try Command(&arguments) else {
      throw CommandError("ERR a session is for commands that write")
    }
    self = .perform(change, number: UInt64(number), session: UInt64(session))
  }
}

extension Keyspace {
  mutating func apply(_ request: SessionRequest, at time: UInt64) -> Reply {
    switch request {
    case .open: return .integer(Int64(sessions.open()))
    case .perform(let change, let number, let session):
      switch sessions.standing(of: number, in: session) {
      case .new:
        let reply = apply(change, at: time)
        sessions.finish(number, in: session, with: reply)
        return reply
      case .done(let reply): return reply
      case .passed(let last):
        return .error(
          "ERR request \(last) has followed this one: its answer is not kept, and it may have been done"
        )
      case .expired:
        return .error(
          "SESSIONEXPIRED there is no session \(session) any more, and nobody can say whether this was done"
        )
      }
    }
  }
}
