import LogFormat
package import Logging
package import NIOCore
import RESPCodec
import RESPKeyspace
import Raft
package import RaftLog

/// The state and operations shared by all Redis connections of a node.
///
/// The service is independent of the transport. The owner of a channel installs a handler from
/// `makeHandler()`. Channels must run on the node's event loop, and each handler schedules its
/// timeouts through its channel.
///
/// A write is acknowledged only after it is durable on a majority. If the outcome of a write is
/// unknown, the client receives `UNKNOWNOUTCOME` and the server does not retry it.
package final class ClientService: Sendable {
  let log: ReplicatedLog<KeyspaceMachine>
  let host: any NodeHost
  let settings: ServerOptions
  let logger: Logger
  let clients: ClientRegistry
  let encoder = ReplyEncoder()
  private let started: Duration

  package init(
    _ log: ReplicatedLog<KeyspaceMachine>, on host: any NodeHost, _ options: ServerOptions,
    logger: Logger
  ) {
    (self.log, self.host, self.settings, self.logger) = (log, host, options, logger)
    started = host.now
    clients = ClientRegistry(heldBytesMax: options.heldBytesMax)
  }

  /// Creates the handler for a new connection. Call this on the event loop.
  package func handler() -> any ChannelHandler { ClientHandler(clients.newID(), self) }

  var isFull: Bool { clients.count > settings.clientsMax }

  // MARK: Server requests

  func answer(_ request: ServerRequest, lastWrite: LogIndex) async -> Reply {
    switch request {
    case .raft(let command): await command.answer(by: log)
    case .info(let sections): await .text(report().text(sections))
    case .copies(let count, let timeout):
      await .integer(copies(of: lastWrite, atLeast: count, patience: timeout))
    case .clients: preconditionFailure("CLIENT subcommands must run on the event loop")
    }
  }

  private func report() async -> ServerReport {
    let status = try? await log.status()
    let keys = try? await log.readLocally { $0.keyspace.count }
    let uptime = host.now - started
    return await withCheckedContinuation { continuation in
      let isScheduled = host.execute { [self] in
        continuation.resume(
          returning: ServerReport(
            settings: settings, uptime: uptime, clients: clients.count,
            waitingClients: clients.waitingCount, connections: clients.total,
            requests: clients.requests, keys: keys, status: status))
      }
      guard !isScheduled else { return }
      continuation.resume(
        returning: ServerReport(
          settings: settings, uptime: uptime, clients: 0, waitingClients: 0, connections: 0,
          requests: 0))
    }
  }

  /// Implements `WAIT` by polling until `count` nodes other than the leader have the entry at
  /// `index`, or until the timeout expires. Returns the number of such nodes.
  ///
  /// An acknowledged write is known to be on a majority. Only the leader tracks replication beyond
  /// that, so other nodes return immediately.
  private func copies(of index: LogIndex, atLeast count: Int64, patience: Int64) async -> Int64 {
    let deadline = patience == 0 ? nil : host.now + .milliseconds(patience)
    while true {
      guard let status = try? await log.status() else { return 0 }
      let voters = status.configuration.configuration.members.count(where: \.suffrage.votes)
      let replicas = max(voters / 2, status.peers.count { $0.match >= index })
      let hasTimedOut = deadline.map { host.now >= $0 } ?? false
      if replicas >= count || status.role != .leader || hasTimedOut || Task.isCancelled {
        return Int64(replicas)
      }
      try? await Task.sleep(for: ClientOperation.pause)
    }
  }

  /// Executes a `CLIENT` subcommand that needs the open connections. Call this on the event loop.
  func answer(_ subcommand: ClientSubcommand, of caller: ClientHandler) -> Reply {
    switch subcommand {
    case .info: return .text(caller.line + "\n")
    case .list(let ids):
      let selected = clients.all.filter { ids?.contains($0.id) ?? true }
      return .text(selected.map { $0.line + "\n" }.joined())
    case .kill(let filter, let isOldForm):
      let matches = clients.all.filter { handler in
        (filter.id ?? handler.id) == handler.id
          && (filter.address ?? handler.address) == handler.address
          && (filter.localAddress ?? handler.localAddress) == handler.localAddress
          && !(filter.skipsItself && handler === caller)
      }
      for handler in matches where handler !== caller { handler.cutOff() }
      if matches.contains(where: { $0 === caller }) { caller.leave() }
      if isOldForm { return matches.isEmpty ? .error("ERR No such client") : .ok }
      return .integer(Int64(matches.count))
    case .unblock(let id, let withError):
      return .integer(clients[id]?.unblock(withError: withError) == true ? 1 : 0)
    }
  }
}
