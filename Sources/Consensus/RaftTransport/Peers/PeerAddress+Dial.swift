// Connections to a peer, over TCP.

import NIOCore
import NIOPosix
import RaftRuntime

extension PeerAddress {
  /// Makes a connection to it, over TCP.
  func dial(
    on loop: any EventLoop, _ encryption: Encryption?,
    _ prepare: @escaping @Sendable (any Channel) -> EventLoopFuture<Void>
  ) -> EventLoopFuture<any Channel> {
    ClientBootstrap(group: loop)
      .connectTimeout(.seconds(1))
      .channelOption(.tcpOption(.tcp_nodelay), value: 1)
      .channelOption(.socketOption(.so_keepalive), value: 1)
      .channelOption(Silence.option, value: Silence.limit)
      .channelOption(Silence.idle, value: Silence.seconds)
      .channelOption(Silence.interval, value: Silence.seconds)
      .channelInitializer { channel in
        channel.eventLoop.makeCompletedFuture { try encryption?.make(channel, to: host) }
          .flatMap { prepare(channel) }
      }
      .connect(host: host, port: port)
  }
}
