// RESPServer: the face of a node for clients of Redis: every language has one.
//
// What must always hold: when it has stopped, everybody who came is gone.

package import Logging
import NIOCore
import NIOPosix
import RESPKeyspace
import Raft
package import RaftLog
package import RaftTransport
import ServiceLifecycle
import Synchronization

/// Serves a node's keyspace. Run it in a service group behind its node, so that it stops first:
///
///     settings.leaderTimeout = .zero  // the server uses ServerOptions.leaderTimeout instead
///     let host = try TCPHost(logger: logger)
///     let node = try ReplicatedLog(settings, machine: KeyspaceMachine()) { host }
///     let server = RESPServer(node, on: host, ServerOptions(host: "127.0.0.1", port: 6379), logger: logger)
///
/// Any node takes any command: the leader is asked where it has to be.
package final class RESPServer: Service, @unchecked Sendable {
  private let service: ClientService
  private let host: TCPHost
  private let isBound = Atomic(false)

  // On the loop.
  private var listener: (any Channel)?
  private var isStopping = false

  /// How long clients may take for what they have asked for, once the server is to stop.
  private static let farewell = Duration.seconds(5)

  /// - Parameters:
  ///   - log: the node that is asked.
  ///   - host: where the node lives.
  ///   - settings: where it listens, to whom, and its limits.
  ///   - logger: is told of clients that are turned away.
  package init(
    _ log: ReplicatedLog<KeyspaceMachine>, on host: TCPHost, _ settings: ServerOptions,
    logger: Logger
  ) {
    self.host = host
    service = ClientService(log, on: host, settings, logger: logger)
  }

  /// Begins to listen; before `run`, which does so otherwise. Clients wait until the node has begun.
  ///
  /// - Returns: the port.
  /// - Throws: `NodeError` if binding fails, or if the node's `leaderTimeout` is not zero.
  package func bind() async throws -> Int {
    guard service.log.leaderTimeout <= .zero else {
      throw NodeError(
        code: .invalidOptions,
        message:
          "ReplicatedLogOptions.leaderTimeout is \(service.log.leaderTimeout), but the server "
          + "retries commands itself; set it to zero and use ServerOptions.leaderTimeout")
    }
    let settings = service.settings
    let channel: any Channel
    do {
      channel = try await bootstrap.bind(host: settings.host, port: settings.port).get()
    } catch {
      throw NodeError(
        code: .address,
        message: "cannot listen for clients on \(settings.host):\(settings.port): "
          + "\(SocketError.reason(of: error)); see whether another program does")
    }
    let port = channel.localAddress?.port ?? settings.port
    isBound.store(true, ordering: .relaxed)
    let isKept = host.execute { [self] in
      listener = channel
      if isStopping { channel.close(promise: nil) }
    }
    if !isKept { try? await channel.close() }
    service.logger.notice("serving clients", metadata: ["address": "\(settings.host):\(port)"])
    return port
  }

  /// Serves until it is stopped.
  ///
  /// - Throws: `NodeError` if binding fails, or if the node's `leaderTimeout` is not zero.
  package func run() async throws {
    if !isBound.load(ordering: .relaxed) { _ = try await bind() }
    await withTaskCancellationOrGracefulShutdownHandler {
      await service.clients.allGone()
    } onCancelOrGracefulShutdown: { [self] in
      stop()
    }
  }

  /// Takes no more clients, answers what was asked, and ends the connections.
  package func stop() {
    let isAsked = host.execute { [self] in
      guard !isStopping else { return }
      isStopping = true
      listener?.close(promise: nil)
      service.clients.dismiss()
      host.execute(at: host.now + Self.farewell) { [service] in service.clients.cutOff() }
    }
    // The node has ended, and all connections with it.
    if !isAsked { service.clients.areOver() }
  }

  private var bootstrap: ServerBootstrap {
    ServerBootstrap(group: host.loop, childGroup: host.loop)
      .serverChannelOption(.backlog, value: 1024)
      .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
      .serverChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
        }
      }
      .childChannelOption(.tcpOption(.tcp_nodelay), value: 1)
      .childChannelOption(.socketOption(.so_keepalive), value: 1)
      .childChannelOption(TCPKeepalive.idle, value: ClientHandler.silenceSeconds)
      .childChannelOption(.allowRemoteHalfClosure, value: true)
      .childChannelOption(.maxMessagesPerRead, value: 16)
      .childChannelOption(
        .recvAllocator,
        value: AdaptiveRecvByteBufferAllocator(minimum: 1024, initial: 4096, maximum: 256 << 10)
      )
      .childChannelOption(.writeBufferWaterMark, value: ClientHandler.unsentBytes)
      .childChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture { try self.receive(channel) }
      }
  }

  private func receive(_ channel: any Channel) throws {
    try host.encryption?.take(channel, from: .anybody)
    try channel.pipeline.syncOperations.addHandler(service.handler())
  }
}
