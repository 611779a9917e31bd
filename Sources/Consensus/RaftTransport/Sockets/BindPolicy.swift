package import NIOCore

/// The purpose of a listening socket.
package enum ListenerKind: String, Sendable {
  case peer, client, metrics
}

/// Decides whether a listener may bind an address.
///
/// The policy sees the address after name resolution, so it needs no DNS query of its own and
/// cannot disagree with the resolver.
package protocol BindPolicy: Sendable {
  /// Called on the event loop before `bind(2)`. Throwing makes the bind fail.
  func willBind(_ address: SocketAddress, for kind: ListenerKind) throws
}

extension BindPolicy {
  /// Applies the policy to a server channel. Call this from the channel's initializer.
  package func apply(to channel: any Channel, _ kind: ListenerKind) throws {
    try channel.pipeline.syncOperations.addHandler(BindHandler(self, kind))
  }
}

private final class BindHandler: ChannelOutboundHandler {
  typealias OutboundIn = Never

  private let policy: any BindPolicy
  private let kind: ListenerKind

  init(_ policy: any BindPolicy, _ kind: ListenerKind) { (self.policy, self.kind) = (policy, kind) }

  func bind(
    context: ChannelHandlerContext, to address: SocketAddress, promise: EventLoopPromise<Void>?
  ) {
    do {
      try policy.willBind(address, for: kind)
      context.bind(to: address, promise: promise)
    } catch {
      promise?.fail(error)
    }
  }
}
