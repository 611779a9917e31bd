import LogFormat
package import Logging
package import NIOCore
import Synchronization
import RESPCodec
import RESPKeyspace
import Raft
package import RaftLog

/// The state and operations shared by all Redis connections of a node.
///
/// The service is independent of the transport. The owner of a channel installs a handler from
/// `makeHandler()`. Channels must run on the node's event loop.
///
/// A write is acknowledged only after it is durable on a majority. If the outcome of a write is
/// unknown, the client receives `UNKNOWNOUTCOME` and the server does not retry it.
package final class ClientService: Sendable {
  let log: ReplicatedStateMachine<KeyspaceMachine>
  let host: any NodeHost
  let turns: TurnScheduler
  let options: ServerOptions
  let logger: Logger
  /// An entry of up to this size is never too large for the disks.
  let batchBytesMax: Int
  let clients: ClientRegistry
  let sentinel: SentinelService
  let admission: WriteAdmission
  let timers: ClientTimers
  let slowReads: SlowReadQueue
  let keyspaceServices: KeyspaceServices
  let encoder = ReplyEncoder()
  /// Whether the last check found an outage because of the disk.
  var isDiskStalled: Bool { foundDiskStall.load(ordering: .relaxed) }
  private let foundDiskStall = Atomic(false)
  private let startedAt: Duration
  /// Identifies this run of the server, so that monitoring tools can detect a restart.
  private let runID = String((0..<40).map { _ in "0123456789abcdef".randomElement()! })

  /// Creates the service. Unless `services` is given, it also starts the node's `KeyspaceServices`.
  package init(
    _ log: ReplicatedStateMachine<KeyspaceMachine>, on host: any NodeHost, _ options: ServerOptions,
    logger: Logger, services: KeyspaceServices? = nil
  ) {
    turns = host.turns
    keyspaceServices = services ?? KeyspaceServices(log, on: host)
    var options = options
    options.maxmemory = log.configuration.options.stateBytesMax
    (self.log, self.host, self.options, self.logger) = (log, host, options, logger)
    batchBytesMax = log.configuration.options.engine.proposalBatchBytesMax
    startedAt = host.now
    clients = ClientRegistry(memoryBytesMax: options.memoryBytesMax, turns)
    sentinel = SentinelService(log, on: host, options, clients)
    admission = WriteAdmission(log, turns, logger: logger)
    timers = ClientTimers(log, on: host)
    slowReads = SlowReadQueue(log)
    host.execute(watchForOutage)
  }

  /// Creates the handler for a new connection. Call this on the event loop.
  package func makeHandler() -> any ChannelHandler { ClientHandler(clients.nextID(), self) }

  var isOverClientLimit: Bool { clients.count > options.clientsMax }

  /// Passes a result from any thread to a turn, in submission order. One event can complete the
  /// requests of all clients.
  ///
  /// The entries from `index` onward stay in the log until `work` has run, because the loop pins
  /// them before it learns of any later entry.
  func deliver(pinning index: LogIndex = .max, _ work: @escaping @Sendable () -> Void) {
    host.execute { [self] in
      guard index < .max else { return turns.run(in: .clients, work) }
      let pin = log.runtime.pinEntries(from: index)
      turns.run(in: .clients) {
        work()
        pin.release()
      }
    }
  }

  /// Checks periodically whether the node is in an outage, and if so, tells each connection.
  private func watchForOutage() {
    guard log.outcome == nil else { return }
    host.execute(at: host.now + .milliseconds(250)) { [self] in
      let outage = log.runtime.outage
      foundDiskStall.store(outage?.readiness.reason == .diskStalled, ordering: .relaxed)
      guard let outage else { return watchForOutage() }
      clients.visit(clients.ids, { $0.handle(outage) }, then: watchForOutage)
    }
  }

  // MARK: Server requests

  /// Returns the work of a request that runs in a task. Call this on the event loop.
  func prepare(_ request: ServerRequest) -> @Sendable () async -> Reply {
    // The task will ask the event loop for the node's status.
    turns.charge(.microseconds(100))
    switch request {
    case .raft(let command):
      return { [self] in await command.execute(on: log, usage: options.keyspaceUsage) }
    case .info(let sections):
      let statistics = ServerReport.Clients(clients, at: host.now)
      return { [self] in await .text(report(statistics).formatSections(sections)) }
    case .clients, .sentinel, .waitForReplicas:
      preconditionFailure("the request must run on the event loop")
    }
  }

  private func report(_ statistics: ServerReport.Clients) async -> ServerReport {
    var report = ServerReport(options: options, runID: runID, uptime: host.now - startedAt)
    report.clients = statistics
    report.timeMilliseconds = host.wallClockMilliseconds
    report.process = options.processStatistics?()
    report.clusterMaxmemory = log.stateBytesMax
    report.status = try? await log.status()
    let keyspace = try? await Promise.awaiting { reply in
      log.readImmediately { reply.complete($0.map(ServerReport.Keyspace.init)) }
    }
    report.keyspace = keyspace ?? report.keyspace
    return report
  }

  /// Returns the number of nodes other than the leader that have the entry at `index`, and whether
  /// it is worth waiting for more.
  ///
  /// The result is at least the size of a majority minus one, because an acknowledged write is on a
  /// majority of the voters. A node that is not the leader does not track replication progress, so
  /// it returns that minimum. If the node's status is unavailable, the result is 0.
  func replicas(of index: LogIndex) -> (count: Int64, mayGrow: Bool) {
    guard let status = log.runtime.currentStatus else { return (0, false) }
    let voters = status.members.count(where: \.suffrage.votes)
    let count = max(voters / 2, status.peers.count { $0.match >= index })
    return (Int64(count), status.role == .leader)
  }
}
