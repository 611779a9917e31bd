import RESPCodec
import RaftTransport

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
    case .list(let ids):
      var lines: [String] = []
      visitClients(ids, for: caller, ticket) { handler in
        lines.append(handler.infoLine + "\n")
      } completion: {
        caller.finishInTask(ticket) { [lines] in .text(lines.joined()) }
      }
    case .kill(let filter, let isOldForm):
      var (count, includesCaller) = (Int64(0), false)
      visitClients(filter.id.map { [$0] }, for: caller, ticket) { handler in
        guard filter.matches(handler), !(filter.skipsCaller && handler === caller) else { return }
        count += 1
        if handler === caller { includesCaller = true } else { handler.disconnect() }
      } completion: {
        if includesCaller { caller.closeAfterReplies() }
        let oldReply = count == 0 ? Reply.error("ERR No such client") : .ok
        caller.finish(ticket, isOldForm ? oldReply : .integer(count))
      }
    }
  }

  /// Calls `visit` with each of the given clients, or all clients, that is still connected when it
  /// is reached. This can take many turns. Only one command at a time is in progress, which bounds
  /// the memory of the partial results.
  private func visitClients(
    _ ids: [UInt64]?, for caller: ClientHandler, _ ticket: ConnectionStateMachine.Ticket,
    visit: @escaping (ClientHandler) -> Void, completion: @escaping () -> Void
  ) {
    turns.enqueue(in: .administration) { [clients] in
      if caller.isWaiting(for: ticket) {
        clients.visit(ids.map { Set($0).sorted() } ?? clients.ids, visit, then: completion)
      }
    }
  }
}

extension ClientFilter {
  fileprivate func matches(_ handler: ClientHandler) -> Bool {
    (address ?? handler.address) == handler.address
      && (localAddress ?? handler.localAddress) == handler.localAddress
  }
}
