// ClientService: what a node does for clients of Redis, whichever way they come.
//
// What must always hold: clients are heard and answered on the node's own loop; what was answered "done" is on a majority's
// disks; a request that may have been done says so, and is never tried again by itself.

import LogFormat
package import Logging
package import NIOCore
import RESPCodec
import RESPKeyspace
import Raft
package import RaftLog

/// It knows nothing of sockets: whoever has a channel gives it a handler, whose timers are those of the channel's loop.
package final class ClientService: Sendable {
  let log: ReplicatedLog<KeyspaceMachine>
  let host: any NodeHost
  let settings: ServerOptions
  let logger: Logger
  let clients: ClientRegistry
  let encoder = ReplyEncoder()
  private let started: Duration

  package init(
    _ log: ReplicatedLog<KeyspaceMachine>, on host: any NodeHost, _ settings: ServerOptions,
    logger: Logger
  ) {
    (self.log, self.host, self.settings, self.logger) = (log, host, settings, logger)
    started = host.now
    clients = ClientRegistry(heldBytesMax: settings.heldBytesMax)
  }

  /// For the channel of a client that comes; on the loop.
  package func handler() -> any ChannelHandler { ClientHandler(clients.newID(), self) }

  var isFull: Bool { clients.count > settings.clientsMax }

  // MARK: Questions

  func answer(_ question: ServerRequest, lastWrite: LogIndex) async -> Reply {
    switch question {
    case .raft(let command): await command.answer(by: log)
    case .info(let sections): await .text(report().text(sections))
    case .copies(let count, let patience):
      await .integer(copies(of: lastWrite, atLeast: count, patience: patience))
    case .clients: preconditionFailure("answered on the loop")
    }
  }

  private func report() async -> ServerReport {
    let status = try? await log.status()
    let keys = try? await log.readLocally { $0.keyspace.count }
    let uptime = host.now - started
    return await withCheckedContinuation { continuation in
      let isAsked = host.execute { [self] in
        continuation.resume(
          returning: ServerReport(
            settings: settings, uptime: uptime, clients: clients.count,
            waitingClients: clients.waitingCount, connections: clients.total,
            requests: clients.requests, keys: keys, status: status))
      }
      guard !isAsked else { return }
      continuation.resume(
        returning: ServerReport(
          settings: settings, uptime: uptime, clients: 0, waitingClients: 0, connections: 0,
          requests: 0))
    }
  }

  /// How many nodes beside the leader have an entry. The answer to a write says that a majority has it; of more than
  /// that only the leader knows.
  private func copies(of index: LogIndex, atLeast count: Int64, patience: Int64) async -> Int64 {
    let deadline = patience == 0 ? nil : host.now + .milliseconds(patience)
    while true {
      guard let status = try? await log.status() else { return 0 }
      let voters = status.configuration.configuration.members.count(where: \.suffrage.votes)
      let copies = max(voters / 2, status.peers.count { $0.match >= index })
      let isLate = deadline.map { host.now >= $0 } ?? false
      if copies >= count || status.role != .leader || isLate || Task.isCancelled {
        return Int64(copies)
      }
      try? await Task.sleep(for: ClientOperation.pause)
    }
  }

  /// What a client asks about those that are connected; on the loop.
  func answer(_ question: ClientSubcommand, of asker: ClientHandler) -> Reply {
    switch question {
    case .info: return .text(asker.line + "\n")
    case .list(let ids):
      let wanted = clients.all.filter { ids?.contains($0.id) ?? true }
      return .text(wanted.map { $0.line + "\n" }.joined())
    case .kill(let filter, let isOldForm):
      let found = clients.all.filter { handler in
        (filter.id ?? handler.id) == handler.id
          && (filter.address ?? handler.address) == handler.address
          && (filter.localAddress ?? handler.localAddress) == handler.localAddress
          && !(filter.skipsItself && handler === asker)
      }
      for handler in found where handler !== asker { handler.cutOff() }
      if found.contains(where: { $0 === asker }) { asker.leave() }
      if isOldForm { return found.isEmpty ? .error("ERR No such client") : .ok }
      return .integer(Int64(found.count))
    case .unblock(let id, let withError):
      return .integer(clients[id]?.unblock(withError: withError) == true ? 1 : 0)
    }
  }
}
