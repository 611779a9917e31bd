import LogFormat
import NIOCore
import RaftNode

/// An accepted peer connection and the identity of its sender. Confined to the event loop.
final class InboundConnection {
  let channel: any Channel
  let pacer: ReadPacer?
  /// The peer's latest valid handshake, or nil before the first.
  var hello: Hello?
  /// When a partial frame was last reported to the node.
  private var lastReportTime = NIODeadline.uptimeNanoseconds(0)
  /// The minimum time between reports of a partial frame. It is close to the default heartbeat
  /// interval, because the node treats these reports as heartbeats.
  private static let reportInterval = TimeAmount.milliseconds(20)

  init(_ channel: any Channel, _ pacer: ReadPacer?) {
    (self.channel, self.pacer) = (channel, pacer)
  }

  var incarnation: UID? { hello?.identity.incarnation }

  /// Returns the peer's identity if a partial frame should be reported now, and records the time of
  /// the report. Returns nil before the handshake, or within `reportInterval` of the previous
  /// report.
  func peerIfReportIsDue() -> PeerIdentity? {
    let now = NIODeadline.now()
    guard let hello, now - lastReportTime >= Self.reportInterval else { return nil }
    lastReportTime = now
    return hello.identity
  }
}
