import Logging
import NIOCore
import NIOPosix
import RaftRuntime
import SystemPackage

/// Binds a listening socket, and retries while the host name does not resolve or none of its
/// addresses is assigned to this host. Both are normal while a container or a network starts. Any
/// other error, such as a port that is in use, is final.
///
/// All state is confined to the event loop.
final class ListenerBinding: @unchecked Sendable {
  private static let retryInterval = TimeAmount.milliseconds(500)

  private let bootstrap: ServerBootstrap
  private let host: String
  private let port: Int
  private let resolver: NameResolver
  private let loop: any EventLoop
  private let logger: Logger
  /// Nil once it has been called.
  private var completion: (@Sendable (Result<any Channel, any Error>) -> Void)?
  private var retryTimer: Scheduled<Void>?

  init(
    _ bootstrap: ServerBootstrap, host: String, port: Int, resolver: NameResolver,
    loop: any EventLoop, logger: Logger,
    completion: @escaping @Sendable (Result<any Channel, any Error>) -> Void
  ) {
    self.bootstrap = bootstrap
    self.host = host
    self.port = port
    self.resolver = resolver
    self.loop = loop
    self.logger = logger
    self.completion = completion
  }

  func start() {
    guard completion != nil else { return }
    resolver.resolve(host).flatMap { [self] in bind(toFirstOf: $0[...]) }
      .whenComplete { [self] result in
        guard completion != nil else {
          if case .success(let channel) = result { channel.close(promise: nil) }
          return
        }
        guard case .failure(let error) = result, Self.isTemporary(error) else {
          completion.take()?(result)
          return
        }
        logger.warning(
          "cannot listen yet; retrying",
          metadata: [
            "address": "\(PeerAddress.text(host: host, port: port))",
            "reason": "\(SocketError.reason(of: error))",
            "action":
              "check that the address belongs to this host; behind NAT, set a listen address",
          ])
        retryTimer = loop.scheduleTask(in: Self.retryInterval) { [self] in start() }
      }
  }

  /// Completes with `CancellationError`, unless the binding has already completed.
  func cancel() {
    retryTimer.take()?.cancel()
    completion.take()?(.failure(CancellationError()))
  }

  private func bind(toFirstOf addresses: ArraySlice<SocketAddress>) -> EventLoopFuture<any Channel>
  {
    bootstrap.bind(to: addresses[addresses.startIndex].withPort(port))
      .flatMapError { [self] error in
        addresses.count > 1 && Self.isTemporary(error)
          ? bind(toFirstOf: addresses.dropFirst()) : loop.makeFailedFuture(error)
      }
  }

  private static func isTemporary(_ error: any Error) -> Bool {
    guard let error = error as? IOError else { return error is NameLookup.Failure }
    return [.addressNotAvailable, .addressFamilyNotSupported].contains(
      Errno(rawValue: error.errnoCode))
  }
}
