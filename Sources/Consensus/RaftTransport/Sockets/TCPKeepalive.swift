// Silence: how long a connection may say nothing, or carry bytes that nobody acknowledges, before the system
// asks and ends it. Otherwise a peer that lost its power, or was cut off, is tried again after minutes, and
// the connection on which it spoke stays for hours.

package import NIOCore

package enum TCPKeepalive {
  #if canImport(Darwin)
    /// TCP_RXT_CONNDROPTIME, in seconds.
    package static let option = tcp(0x80)
    package static let limit: SocketOptionValue = 5
    /// TCP_KEEPALIVE and TCP_KEEPINTVL.
    package static let idle = tcp(0x10)
    package static let interval = tcp(0x101)
  #else
    /// TCP_USER_TIMEOUT, in milliseconds.
    package static let option = tcp(18)
    package static let limit: SocketOptionValue = 5000
    /// TCP_KEEPIDLE and TCP_KEEPINTVL.
    package static let idle = tcp(4)
    package static let interval = tcp(5)
  #endif

  /// When the system asks whether the other side is there, and asks again.
  package static let seconds: SocketOptionValue = 5

  private static func tcp(_ option: CInt) -> ChannelOptions.Types.SocketOption {
    ChannelOptions.Types.SocketOption(level: .tcp, name: NIOBSDSocket.Option(rawValue: option))
  }
}
