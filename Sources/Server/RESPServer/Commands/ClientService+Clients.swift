import RESPCodec
import RaftLog

// The `CLIENT` subcommands that need the open connections. They run on the event loop.
extension ClientService {
  func execute(
    _ subcommand: ClientSubcommand, from caller: ClientHandler,
    _ ticket: ConnectionStateMachine.Ticket
  ) {
    switch subcommand {
    case .info: caller.finish(ticket, .text(caller.infoLine + "\n"))
    case .unblock(let id, let withError):
      caller.finish(ticket, .integer(clients[id]?.unblock(withError: withError) == true ? 1 : 0))
    case .list(let filter):
      var lines: [String] = []
      visitClients(filter, for: caller, ticket) { handler in
        lines.append(handler.infoLine + "\n")
      } completion: {
        caller.finishInTask(ticket) { [lines] in .text(lines.joined()) }
      }
    case .kill(let filter, let isOldForm):
      var (count, includesCaller) = (Int64(0), false)
      visitClients(filter, for: caller, ticket) { handler in
        guard !(filter.skipsCaller && handler === caller) else { return }
        count += 1
        if handler === caller { includesCaller = true } else { handler.disconnect() }
      } completion: {
        if includesCaller { caller.closeAfterReplies() }
        let oldReply = count == 0 ? Reply.error("ERR No such client") : .ok
        caller.finish(ticket, isOldForm ? oldReply : .integer(count))
      }
    }
  }

  /// Calls `visit` with each of the matching clients that is still connected when it
  /// is reached. This can take many turns. Only one command at a time is in progress, which bounds
  /// the memory of the partial results.
  private func visitClients(
    _ filter: ClientFilter, for caller: ClientHandler, _ ticket: ConnectionStateMachine.Ticket,
    visit: @escaping (ClientHandler) -> Void, completion: @escaping () -> Void
  ) {
    turns.enqueue(in: .administration) { [clients] in
      guard caller.isWaiting(for: ticket) else { return }
      let ids = filter.ids.map { Set($0).sorted() } ?? clients.ids
      clients.visit(ids, { if filter.matches($0) { visit($0) } }, then: completion)
    }
  }
}

extension ClientFilter {
  fileprivate func matches(_ handler: ClientHandler) -> Bool {
    (kind == nil || kind == (handler.subscriptions.isEmpty ? .normal : .pubsub))
      && (user == nil || user == handler.user) && handler.age >= ageMin
      && (address == nil || address == handler.address)
      && (localAddress == nil || localAddress == handler.localAddress)
  }
}
