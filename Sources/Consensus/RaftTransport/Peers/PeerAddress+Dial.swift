import NIOCore
import NIOPosix
import RaftRuntime

extension PeerAddress {
  /// Opens a TCP connection to this address. `initializer` runs after any TLS handler is added.
  func dial(
    on loop: any EventLoop, _ tls: ServerTLS?,
    _ initializer: @escaping @Sendable (any Channel) -> EventLoopFuture<Void>
  ) -> EventLoopFuture<any Channel> {
    ClientBootstrap(group: loop)
      .connectTimeout(.seconds(1))
      .channelOption(.tcpOption(.tcp_nodelay), value: 1)
      .channelOption(.socketOption(.so_keepalive), value: 1)
      .channelOption(TCPKeepalive.userTimeout, value: TCPKeepalive.userTimeoutValue)
      .channelOption(TCPKeepalive.idle, value: TCPKeepalive.probeSeconds)
      .channelOption(TCPKeepalive.interval, value: TCPKeepalive.probeSeconds)
      .channelInitializer { channel in
        channel.eventLoop.makeCompletedFuture { try tls?.addClientHandler(channel, host: host) }
          .flatMap { initializer(channel) }
      }
      .connect(host: host, port: port)
  }
}
