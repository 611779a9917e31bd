import RESPCodec
import RaftLog

/// Answers Sentinel requests, and publishes events when the master changes.
///
/// Use the service only on its event loop.
final class SentinelService: @unchecked Sendable {
  private let log: ReplicatedStateMachine<KeyspaceMachine>
  private let host: any NodeHost
  private let options: ServerOptions
  private let clients: ClientRegistry
  /// The IDs of the clients that may have subscriptions.
  private var subscribers: Set<UInt64> = []
  private var isWatching = false
  /// The latest view that had a master.
  private var announced: SentinelView?
  /// Whether a client has found this node without its first master. The client may still use an
  /// earlier master, so the first one is announced as if it were a change.
  private var hasMissedMaster = false

  /// The interval at which the master is looked up for subscribers.
  private static let pollInterval = Duration.milliseconds(50)

  init(
    _ log: ReplicatedStateMachine<KeyspaceMachine>, on host: any NodeHost, _ options: ServerOptions,
    _ clients: ClientRegistry
  ) {
    (self.log, self.host, self.options, self.clients) = (log, host, options, clients)
  }

  /// Executes a command. Like other commands, it waits up to `leaderTimeout` for an election to
  /// end. A node that is not ready replies at once, so that the client can ask another node.
  func execute(
    _ command: SentinelCommand, from client: ClientHandler,
    _ ticket: ConnectionStateMachine.Ticket, since start: Duration
  ) {
    guard client.isWaiting(for: ticket) else { return }
    let view = observe()
    guard command.needsMaster, view.master == nil, view.readiness.isReady,
      host.now < start + options.leaderTimeout
    else { return client.finish(ticket, view.reply(to: command, local: client.localEndpoint)) }
    log.runtime.retryLater { [self] in execute(command, from: client, ticket, since: start) }
  }

  func addSubscriber(_ client: ClientHandler) {
    subscribers.insert(client.id)
    if !exchange(&isWatching, with: true) { host.execute { [self] in watch() } }
  }

  /// Looks up the master periodically for as long as there are subscribers.
  private func watch() {
    subscribers = subscribers.filter { clients[$0]?.subscriptions.isEmpty == false }
    isWatching = !subscribers.isEmpty && !log.runtime.isStopped
    _ = observe()
    if isWatching { host.execute(at: host.now + Self.pollInterval) { [self] in watch() } }
  }

  /// Returns the current view, and announces it if its master is new.
  private func observe() -> SentinelView {
    let runtime = log.runtime
    let readiness = runtime.currentReadiness ?? .shuttingDown
    let view = SentinelView(
      serviceName: options.sentinelName, id: log.configuration.id, status: runtime.currentStatus,
      readiness: readiness, disconnectedLeader: runtime.disconnectedLeader)
    if view.master == nil { hasMissedMaster = announced == nil } else { announce(view) }
    return view
  }

  private func announce(_ view: SentinelView) {
    let previous = exchange(&announced, with: view) ?? view
    let addresses = [previous, view].map { $0.masterAddress(local: nil) ?? ("", 0) }
    guard exchange(&hasMissedMaster, with: false) || addresses[0] != addresses[1] else { return }
    func publish(to client: ClientHandler) {
      let events = view.events(since: previous, local: client.localEndpoint)
      let messages = events.flatMap(client.subscriptions.messages)
      if !messages.isEmpty { client.push(.pushes(messages)) }
    }
    // This queue runs one visit at a time, so the events stay in order.
    host.turns.enqueue(in: .administration) { [self] in
      clients.visit(subscribers.sorted(), publish, then: {})
    }
  }
}
