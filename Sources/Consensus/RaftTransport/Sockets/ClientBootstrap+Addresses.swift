package import NIOCore
package import NIOPosix

extension ClientBootstrap {
  /// The delay after which SwiftNIO's Happy Eyeballs connector also tries the next address.
  private static let attemptDelay = TimeAmount.milliseconds(250)

  /// Connects to the first of a host's addresses that accepts, allowing `timeout` for each.
  ///
  /// The order is random, so that an address at which the wrong server accepts connections cannot
  /// hide the others from a caller that retries.
  package func connect(
    toAnyOf addresses: [SocketAddress], host: String, port: Int, timeout: TimeAmount,
    on loop: any EventLoop
  ) -> EventLoopFuture<any Channel> {
    let targets = addresses.shuffled().map { $0.withPort(port) }
    return resolver(ResolvedAddresses(addresses: targets, loop: loop))
      .connectTimeout(timeout + Self.attemptDelay * (addresses.count - 1))
      .connect(host: host, port: port)
  }
}

/// Gives SwiftNIO all addresses as one answer, because it would reorder them by family otherwise.
private struct ResolvedAddresses: Resolver, Sendable {
  let addresses: [SocketAddress]
  let loop: any EventLoop

  func initiateAAAAQuery(host: String, port: Int) -> EventLoopFuture<[SocketAddress]> {
    loop.makeSucceededFuture(addresses)
  }

  func initiateAQuery(host: String, port: Int) -> EventLoopFuture<[SocketAddress]> {
    loop.makeSucceededFuture([])
  }

  func cancelQueries() {}
}

extension SocketAddress {
  func withPort(_ port: Int) -> SocketAddress {
    var address = self
    address.port = port
    return address
  }
}
