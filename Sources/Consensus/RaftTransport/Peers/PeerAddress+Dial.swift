// Connections to a peer, over TCP.

import NIOCore
import NIOPosix
import RaftRuntime

extension PeerAddress {
  /// Makes a connection to it, over TCP.
  func dial(
    on loop: any EventLoop, _ encryption: ServerTLS?,
    _ prepare: @escaping @Sendable (any Channel) -> EventLoopFuture<Void>
  ) -> EventLoopFuture<any Channel> {
    ClientBootstrap(group: loop)
      .connectTimeout(.seconds(1))
      .channelOption(.tcpOption(.tcp_nodelay), value: 1)
      .channelOption(.socketOption(.so_keepalive), value: 1)
      .channelOption(TCPKeepalive.option, value: TCPKeepalive.limit)
      .channelOption(TCPKeepalive.idle, value: TCPKeepalive.seconds)
      .channelOption(TCPKeepalive.interval, value: TCPKeepalive.seconds)
      .channelInitializer { channel in
        channel.eventLoop.makeCompletedFuture { try encryption?.make(channel, to: host) }
          .flatMap { prepare(channel) }
      }
      .connect(host: host, port: port)
  }
}
