package import NIOCore

/// Socket options that detect a dead connection within seconds.
///
/// With the system defaults, a peer that lost power or was partitioned would be redialed only after
/// minutes, and its inbound connection would stay open for hours.
package enum TCPKeepalive {
  #if canImport(Darwin)
    /// TCP_RXT_CONNDROPTIME, in seconds.
    package static let userTimeout = tcp(0x80)
    package static let userTimeoutValue: SocketOptionValue = 5
    /// TCP_KEEPALIVE and TCP_KEEPINTVL.
    package static let idle = tcp(0x10)
    package static let interval = tcp(0x101)
  #else
    /// TCP_USER_TIMEOUT, in milliseconds.
    package static let userTimeout = tcp(18)
    package static let userTimeoutValue: SocketOptionValue = 5000
    /// TCP_KEEPIDLE and TCP_KEEPINTVL.
    package static let idle = tcp(4)
    package static let interval = tcp(5)
  #endif

  /// The idle time before the first keepalive probe, and the interval between probes, in seconds.
  package static let probeSeconds: SocketOptionValue = 5

  private static func tcp(_ option: CInt) -> ChannelOptions.Types.SocketOption {
    ChannelOptions.Types.SocketOption(level: .tcp, name: NIOBSDSocket.Option(rawValue: option))
  }
}
