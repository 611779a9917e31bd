import NIOCore
import NIOPosix
import RaftRuntime

extension PeerAddress {
  /// The time for the TCP handshake, excluding name resolution and TLS. It covers a lost SYN on a
  /// slow link. A longer time would let the kernel's backoff delay reconnecting after a partition.
  private static let connectTimeout = TimeAmount.seconds(2)

  /// Opens a TCP connection to one of `addresses`, to which the host resolved. `initializer` runs
  /// after any TLS handler is added.
  func dial(
    _ addresses: [SocketAddress], on loop: any EventLoop, _ tls: ServerTLS?,
    _ initializer: @escaping @Sendable (any Channel) -> EventLoopFuture<Void>
  ) -> EventLoopFuture<any Channel> {
    ClientBootstrap(group: loop)
      .channelOption(.tcpOption(.tcp_nodelay), value: 1)
      .channelOption(.socketOption(.so_keepalive), value: 1)
      .channelOption(TCPKeepalive.userTimeout, value: TCPKeepalive.userTimeoutValue)
      .channelOption(TCPKeepalive.idle, value: TCPKeepalive.probeSeconds)
      .channelOption(TCPKeepalive.interval, value: TCPKeepalive.probeSeconds)
      .channelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.closeOnExec()
          try tls?.addClientHandler(channel, host: host)
        }.flatMap { initializer(channel) }
      }
      .connect(toAnyOf: addresses, host: host, port: port, timeout: Self.connectTimeout, on: loop)
  }
}
