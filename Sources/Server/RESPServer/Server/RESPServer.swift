package import Logging
import NIOCore
import NIOPosix
import RESPKeyspace
import Raft
package import RaftLog
package import RaftTransport
import ServiceLifecycle
import Synchronization

/// Serves a node's keyspace to Redis clients over TCP.
///
/// Every node accepts reads and writes, and contacts the leader when necessary. In a service group,
/// list the server after its node so that the server stops first.
///
///     configuration.requestTimeout = .zero  // the server uses ServerOptions.leaderTimeout instead
///     let node = ReplicatedStateMachine<KeyspaceMachine>(configuration: configuration)
///     let host = try node.prepare { try TCPHost(logger: logger) }
///     let serverOptions = ServerOptions(host: "127.0.0.1", port: 6379)
///     let server = RESPServer(node, on: host, serverOptions, logger: logger)
package final class RESPServer: Service, @unchecked Sendable {
  private let service: ClientService
  private let host: TCPHost
  private let isBound = Atomic(false)

  // Accessed only on the event loop.
  private var listener: (any Channel)?
  private var isStopping = false

  /// How long connections may drain after `stop()` before they are closed forcibly.
  private static let shutdownGracePeriod = Duration.seconds(5)
  /// The part of that time in which requests still start. The rest is for their replies.
  private static let shutdownRequestPeriod = Duration.seconds(1)

  /// Creates a server that is not yet listening.
  ///
  /// - Parameters:
  ///   - log: The node that executes the commands.
  ///   - host: The host that runs the node. Client connections share its event loop.
  ///   - options: The listen address, password and limits.
  ///   - logger: The logger for server events, such as forced disconnects.
  ///   - services: The node's services, or `nil` to start them with the default settings.
  package init(
    _ log: ReplicatedStateMachine<KeyspaceMachine>, on host: TCPHost, _ options: ServerOptions,
    logger: Logger, services: KeyspaceServices? = nil
  ) {
    self.host = host
    service = ClientService(log, on: host, options, logger: logger, services: services)
  }

  /// Starts listening, once the address is available. Clients can connect before the node has
  /// started.
  ///
  /// `run()` calls this method if the server is not listening yet.
  ///
  /// - Returns: The bound port.
  /// - Throws: `NodeError` if binding fails, or if the node's `requestTimeout` is not zero.
  package func bind() async throws -> Int {
    let timeout = service.log.configuration.requestTimeout
    guard timeout <= .zero else {
      throw NodeError(
        code: .invalidOptions,
        message:
          "NodeConfiguration.requestTimeout is \(timeout), but the server "
          + "retries commands itself; set it to zero and use ServerOptions.leaderTimeout")
    }
    let options = service.options
    let channel: any Channel
    do {
      channel = try await host.bind(host: options.host, port: options.port) { [self] in bootstrap }
    } catch is CancellationError {
      throw CancellationError()
    } catch {
      let address = PeerAddress.text(host: options.host, port: options.port)
      throw NodeError(
        code: .listenFailed,
        message: "cannot listen for clients on \(address): \(SocketError.reason(of: error)); "
          + "check whether another process uses the address, or choose another with --client")
    }
    let port = channel.localAddress?.port ?? options.port
    isBound.store(true, ordering: .relaxed)
    let isScheduled = host.execute { [self] in
      listener = channel
      if isStopping { channel.close(promise: nil) }
    }
    if !isScheduled { try? await channel.close() }
    let address = PeerAddress.text(host: options.host, port: port)
    service.logger.notice("serving clients", metadata: ["address": "\(address)"])
    return port
  }

  /// Serves clients until the server is stopped and all connections have closed.
  ///
  /// - Throws: `NodeError` if binding fails, or if the node's `requestTimeout` is not zero.
  package func run() async throws {
    if !isBound.load(ordering: .relaxed) { _ = try await bind() }
    await withTaskCancellationOrGracefulShutdownHandler {
      await service.clients.waitForShutdown()
    } onCancelOrGracefulShutdown: { [self] in
      stop()
    }
  }

  /// Transfers leadership, stops accepting connections and closes the open ones after processing
  /// their pending requests. Connections that are still open after `shutdownGracePeriod` are closed
  /// forcibly. This method returns without waiting for the connections to close.
  package func stop() {
    let isScheduled = host.execute { [self] in
      guard !isStopping else { return }
      isStopping = true
      // For as long as this node leads, the other nodes send Sentinel clients to it.
      service.log.runtime.resign { [self] in
        listener?.close(promise: nil)
        service.clients.beginShutdown()
        host.execute(at: host.now + Self.shutdownRequestPeriod) { [service] in
          service.clients.discardRequests()
        }
        host.execute(at: host.now + Self.shutdownGracePeriod) { [service] in
          service.clients.disconnectAll()
        }
      }
    }
    // If scheduling failed, the host has already shut down and closed all connections.
    if !isScheduled { service.clients.completeShutdown() }
  }

  private var bootstrap: ServerBootstrap {
    ServerBootstrap(group: host.loop, childGroup: host.loop)
      .serverChannelOption(.backlog, value: 1024)
      .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
      // The connections inherit these limits on the bytes that one event moves; see `ReadPacer`.
      .serverChannelOption(.socketOption(.so_rcvbuf), value: 192 << 10)
      .serverChannelOption(.socketOption(.so_sndbuf), value: 192 << 10)
      .serverChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
          try self.host.bindPolicy?.apply(to: channel, .client)
        }
      }
      .childChannelOption(.tcpOption(.tcp_nodelay), value: 1)
      .childChannelOption(.socketOption(.so_keepalive), value: 1)
      .childChannelOption(TCPKeepalive.idle, value: ClientHandler.keepaliveIdleSeconds)
      .childChannelOption(.allowRemoteHalfClosure, value: true)
      .childChannelOption(
        .writeBufferWaterMark, value: ClientHandler.writeBufferWaterMark(service.options)
      )
      .childChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture { try self.configurePipeline(channel) }
      }
  }

  private func configurePipeline(_ channel: any Channel) throws {
    // A client beyond the limit keeps its descriptor until it has read the error. If too many do,
    // close the connection without one.
    guard service.clients.count - DescriptorBudget.rejectedClients < service.options.clientsMax
    else { throw ChannelError.ioOnClosedChannel }
    let pacer = ReadPacer(
      service.turns, queue: host.tls == nil ? .clients : .handshakes,
      readBytes: service.options.readBytes)
    try channel.pipeline.syncOperations.addHandler(pacer)
    try host.tls?.addServerHandler(channel, for: .client)
    try channel.pipeline.syncOperations.addHandler(service.makeHandler())
  }
}
