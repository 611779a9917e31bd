// Guest: a connection that somebody has made to this node, and who speaks on it.

import LogFormat
import NIOCore
import RaftNode

/// Touched on its event loop only.
final class InboundConnection {
  let channel: any Channel
  /// Nil until it has greeted.
  var hello: Hello?
  /// When its node was told of it as something long was arriving.
  private var told = NIODeadline.uptimeNanoseconds(0)
  /// As often as leaders make themselves heard.
  private static let pause = TimeAmount.milliseconds(20)

  init(_ channel: any Channel) { self.channel = channel }

  var incarnation: UID? { hello?.identity.incarnation }

  /// Whoever is to be told of, as something of theirs is arriving; nil if that was said just now.
  func peerToHear() -> PeerIdentity? {
    let now = NIODeadline.now()
    guard let hello, now - told >= Self.pause else { return nil }
    told = now
    return hello.identity
  }
}
