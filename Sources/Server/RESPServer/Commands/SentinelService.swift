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
  /// The callers that wait for the view that is being fetched.
  private var waiters: [(SentinelView) -> Void] = []

  /// The interval at which the master is looked up for subscribers, and during an election.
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
    _ command: SentinelCommand, from client: ClientHandler, since start: Duration,
    reply: @escaping @Sendable (Reply) -> Void
  ) {
    if case .subscribe(let confirmation) = command {
      subscribers.insert(client.id)
      if !exchange(&isWatching, with: true) { watch() }
      return reply(confirmation)
    }
    fetchView { [self] view in
      guard command.needsMaster, view.master == nil, view.readiness.isReady,
        host.now < start + options.leaderTimeout, clients[client.id] != nil
      else { return reply(view.reply(to: command, local: client.localEndpoint)) }
      host.execute(at: host.now + Self.pollInterval) { [self] in
        execute(command, from: client, since: start, reply: reply)
      }
    }
  }

  /// Looks up the master periodically for as long as there are subscribers.
  private func watch() {
    fetchView { [self] _ in
      subscribers = subscribers.filter { clients[$0]?.subscriptions.isEmpty == false }
      isWatching = !subscribers.isEmpty
      if isWatching { host.execute(at: host.now + Self.pollInterval) { [self] in watch() } }
    }
  }

  /// Fetches one view at a time, so that events are published in order.
  private func fetchView(_ body: @escaping (SentinelView) -> Void) {
    waiters.append(body)
    guard waiters.count == 1 else { return }
    Task {
      let view = await SentinelView(
        serviceName: options.sentinelName, id: log.configuration.id, status: try? log.status(),
        readiness: log.readiness())
      host.execute { [self] in
        var view = view
        view.disconnectedLeader = log.runtime.disconnectedLeader
        announce(view) { [self] in
          for waiter in exchange(&waiters, with: []) { waiter(view) }
        }
      }
    }
  }

  private func announce(_ view: SentinelView, then completion: @escaping () -> Void) {
    guard view.master != nil else {
      hasMissedMaster = announced == nil
      return completion()
    }
    let previous = exchange(&announced, with: view) ?? view
    let addresses = [previous, view].map { $0.masterAddress(local: nil) ?? ("", 0) }
    // This node may have stood in for a leader whose address it had not learned yet.
    let hasChanged = addresses[0] != addresses[1] || previous.status?.leader != view.status?.leader
    guard exchange(&hasMissedMaster, with: false) || hasChanged else { return completion() }
    func publish(to client: ClientHandler) {
      let events = view.events(since: previous, local: client.localEndpoint)
      let messages = events.flatMap(client.subscriptions.messages)
      if !messages.isEmpty { client.push(.pushes(messages)) }
    }
    clients.visit(subscribers.sorted(), publish, then: completion)
  }
}
