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
  let log: ReplicatedStateMachine<KeyspaceMachine>
  let host: any NodeHost
  let options: ServerOptions
  let logger: Logger
  let clients: ClientRegistry
  let sentinel: SentinelService
  let admission: WriteAdmission
  let slowReads: SlowReadQueue
  let keyspaceServices: KeyspaceServices
  let encoder = ReplyEncoder()
  private let startedAt: Duration
  /// Identifies this run of the server, so that monitoring tools can detect a restart.
  private let runID = String((0..<40).map { _ in "0123456789abcdef".randomElement()! })

  /// Creates the service. Unless `services` is given, it also starts the node's `KeyspaceServices`.
  package init(
    _ log: ReplicatedStateMachine<KeyspaceMachine>, on host: any NodeHost, _ options: ServerOptions,
    logger: Logger, services: KeyspaceServices? = nil
  ) {
    keyspaceServices = services ?? KeyspaceServices(log, on: host)
    var options = options
    options.maxmemory = log.configuration.options.stateBytesMax
    (self.log, self.host, self.options, self.logger) = (log, host, options, logger)
    startedAt = host.now
    clients = ClientRegistry(memoryBytesMax: options.memoryBytesMax)
    sentinel = SentinelService(log, on: host, options, clients)
    admission = WriteAdmission(log, logger: logger)
    slowReads = SlowReadQueue(log)
    host.execute(watchForOutage)
  }

  /// Creates the handler for a new connection. Call this on the event loop.
  package func makeHandler() -> any ChannelHandler { ClientHandler(clients.nextID(), self) }

  var isOverClientLimit: Bool { clients.count > options.clientsMax }

  /// Checks periodically whether the node is in an outage, and if so, tells each connection.
  private func watchForOutage() {
    guard log.outcome == nil else { return }
    host.execute(at: host.now + .milliseconds(250)) { [self] in
      guard let outage = log.runtime.outage else { return watchForOutage() }
      clients.visit(on: host, { $0.handle(outage) }, then: watchForOutage)
    }
  }

  // MARK: Server requests

  func execute(_ request: ServerRequest, lastWriteIndex: LogIndex) async -> Reply {
    switch request {
    case .raft(let command): await command.execute(on: log, usage: options.keyspaceUsage)
    case .info(let sections): await .text(report().formatSections(sections))
    case .waitForReplicas(let count, let timeout):
      await .integer(
        waitForReplicas(of: lastWriteIndex, atLeast: count, timeoutMilliseconds: timeout))
    case .clients, .sentinel: preconditionFailure("the request must run on the event loop")
    }
  }

  private func report() async -> ServerReport {
    var report = ServerReport(options: options, runID: runID, uptime: host.now - startedAt)
    report.timeMilliseconds = host.wallClockMilliseconds
    report.process = options.processStatistics?()
    report.clusterMaxmemory = log.stateBytesMax
    report.status = try? await log.status()
    let keyspace = try? await Promise.awaiting { reply in
      log.readImmediately { reply.complete($0.map(ServerReport.Keyspace.init)) }
    }
    report.keyspace = keyspace ?? report.keyspace
    report.clients = await withCheckedContinuation { continuation in
      let isScheduled = host.execute { [self] in
        continuation.resume(returning: ServerReport.Clients(clients, at: host.now))
      }
      if !isScheduled { continuation.resume(returning: ServerReport.Clients()) }
    }
    return report
  }

  /// Implements `WAIT` by polling until `count` nodes other than the leader have the entry at
  /// `index`, or until the timeout expires. Returns the number of such nodes.
  ///
  /// The result is at least the size of a majority minus one, because an acknowledged write is on a
  /// majority of the voters. A node that is not the leader does not track replication progress, so
  /// it returns that minimum immediately. If the node's status is unavailable, the result is 0.
  private func waitForReplicas(of index: LogIndex, atLeast count: Int64, timeoutMilliseconds: Int64)
    async -> Int64
  {
    let deadline = timeoutMilliseconds == 0 ? nil : host.now + .milliseconds(timeoutMilliseconds)
    // Back off, because thousands of clients may wait for a replica that is down.
    var interval = ClientOperation.retryInterval
    while true {
      // A canceled task must still count the replicas, and `log.status()` would throw.
      let status = await withCheckedContinuation { continuation in
        log.runtime.withStatus { continuation.resume(returning: $0) }
      }
      guard let status else { return 0 }
      let voters = status.configuration.configuration.members.count(where: \.suffrage.votes)
      let replicas = max(voters / 2, status.peers.count { $0.match >= index })
      let hasTimedOut = deadline.map { host.now >= $0 } ?? false
      if replicas >= count || status.role != .leader || hasTimedOut || Task.isCancelled {
        return Int64(replicas)
      }
      try? await Task.sleep(for: min(interval, deadline.map { $0 - host.now } ?? interval))
      interval = min(interval * 5 / 4, .seconds(1))
    }
  }

  /// Executes a `CLIENT` subcommand that needs the open connections. Call this on the event loop.
  func execute(_ subcommand: ClientSubcommand, from caller: ClientHandler) -> Reply {
    switch subcommand {
    case .info: return .text(caller.infoLine + "\n")
    case .list(let ids):
      let selected = clients.all.filter { ids?.contains($0.id) ?? true }
      return .text(selected.map { $0.infoLine + "\n" }.joined())
    case .kill(let filter, let isOldForm):
      let matches = clients.all.filter { handler in
        (filter.id ?? handler.id) == handler.id
          && (filter.address ?? handler.address) == handler.address
          && (filter.localAddress ?? handler.localAddress) == handler.localAddress
          && !(filter.skipsCaller && handler === caller)
      }
      for handler in matches where handler !== caller { handler.disconnect() }
      if matches.contains(where: { $0 === caller }) { caller.closeAfterReplies() }
      if isOldForm { return matches.isEmpty ? .error("ERR No such client") : .ok }
      return .integer(Int64(matches.count))
    case .unblock(let id, let withError):
      return .integer(clients[id]?.unblock(withError: withError) == true ? 1 : 0)
    }
  }
}
