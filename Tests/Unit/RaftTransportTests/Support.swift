import LogBuffers
import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import Raft
import RaftLog
import RaftNode
import RaftTransport

let silentLogger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }

func hello(_ id: NodeID, boots: [Boot] = []) -> Hello {
  Hello(PeerIdentity(id: id, incarnation: UID(high: 1, low: id)), boots: boots)
}

extension EmbeddedChannel {
  /// Decodes the frames that were written to the channel since the previous call.
  func frames() throws -> [PeerFrame] {
    var all = ByteBuffer()
    while var written = try readOutbound(as: ByteBuffer.self) { all.writeBuffer(&written) }
    var frames: [PeerFrame] = []
    var decoder = FrameDecoder(isHandshakeComplete: { true })
    while let frame = try decoder.decode(buffer: &all) { frames.append(frame) }
    return frames
  }

  func hellos() throws -> [Hello] {
    try frames().compactMap {
      if case .hello(let bytes) = $0 { try Hello(decoding: bytes.span) } else { nil }
    }
  }

  func rejectionReason() throws -> String? {
    if case .rejection(let reason)? = try frames().last { reason } else { nil }
  }

  func receive(_ frame: PeerFrame) throws {
    var buffer = ByteBuffer()
    buffer.writeFrame(frame)
    try writeInbound(buffer)
  }
}

/// A delegate that identifies itself as node 1, accepts every peer and ignores all events.
class StubPeerDelegate: PeerDelegate, @unchecked Sendable {
  var hello = RaftTransportTests.hello(1)
  let acceptedGroup: UID? = UID(high: 5, low: 5)

  func handshakeReply(to hello: Hello) -> Hello { self.hello }
  func isMember(_ peer: PeerIdentity) -> Bool { true }
  func validateHandshake(inbound hello: Hello) throws(HandshakeError) {}
  func validateHandshake(_ hello: Hello, at address: PeerAddress) throws(HandshakeError) {}
  func received(_ packet: Packet, from incarnation: UID) throws(ProtocolViolation) {}
  func receivedPartialFrame(_ peer: NodeID, from incarnation: UID) {}
  func connectionLost(_ peer: NodeID) {}
  func inboundClosed(_ peer: PeerIdentity) {}
  func listenFailed(_ reason: String) {}
}

extension NodeConfiguration {
  /// Returns a configuration with a 30-minute timeout. The default is too short, because concurrent
  /// CPU-bound tests can delay the task that runs a node for minutes.
  static func forTests(id: NodeID, path: String, peers: [PeerAddress], logger: Logger) -> Self {
    var configuration = NodeConfiguration(id: id, directory: path, peers: peers)
    (configuration.logger, configuration.requestTimeout) = (logger, .seconds(1800))
    return configuration
  }
}
