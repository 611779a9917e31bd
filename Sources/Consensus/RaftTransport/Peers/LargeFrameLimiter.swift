import NIOCore

/// Limits the memory that non-members can consume by sending large frames, which are frames whose
/// payload exceeds `PeerFrame.handshakeBytesMax`.
///
/// One non-member connection at a time, the active connection, may receive a large frame. Any other
/// non-member connection that starts a large frame is paused until its turn, in FIFO order.
/// Together they buffer at most one frame, plus two socket reads per connection. The active
/// connection is closed if it stalls while others are waiting.
///
/// A connection never stays paused after it leaves the queue. All state is confined to the event
/// loop.
final class LargeFrameLimiter {
  /// Returns whether a connection belongs to a current member. The result can change while the
  /// connection is paused.
  private let isMember: (InboundConnection) -> Bool
  /// The active connection, followed by the paused connections.
  private var queue: [InboundConnection] = []
  /// When the first connection in the queue became active.
  private var activeSince = NIODeadline.uptimeNanoseconds(0)
  private var lastProgressTime = NIODeadline.uptimeNanoseconds(0)
  private var isStallCheckScheduled = false

  /// How long the active connection may be idle while others wait.
  private static let idleTimeout = TimeAmount.seconds(1)
  /// How long the active connection may take to receive its frame while others wait.
  ///
  /// This must stay below five seconds, after which the sender's kernel drops a paused connection;
  /// see `TCPKeepalive`.
  private static let frameTimeout = TimeAmount.seconds(3)

  init(isMember: @escaping (InboundConnection) -> Bool) { self.isMember = isMember }

  /// Records that part of a large frame has arrived, and pauses the connection if another
  /// connection is active. Does nothing for a member's connection.
  func receivedPartialFrame(_ connection: InboundConnection) {
    guard !isMember(connection) else { return }
    let now = connection.channel.eventLoop.now
    if queue.first === connection {
      lastProgressTime = now
    } else if !queue.contains(where: { $0 === connection }) {
      queue.append(connection)
      if queue.count == 1 { resetTimeouts(now) } else { pause(connection) }
    }
  }

  /// Removes a connection from the queue, and activates the next connection if the removed one was
  /// active. Call this when the frame is complete, the connection closes or its peer becomes a
  /// member.
  func remove(_ connection: InboundConnection) {
    guard let position = queue.firstIndex(where: { $0 === connection }) else { return }
    queue.remove(at: position)
    // A connection that was not first in the queue is paused, so resume it. It may have completed
    // its frame despite the pause, if the rest of the frame had already been read from the socket.
    guard position == 0 else { return resume(connection) }
    guard let next = queue.first else { return }
    resetTimeouts(next.channel.eventLoop.now)
    resume(next)
  }

  private func resume(_ connection: InboundConnection) {
    connection.channel.setOption(.autoRead, value: true).whenFailure { _ in }
  }

  private func resetTimeouts(_ now: NIODeadline) { (activeSince, lastProgressTime) = (now, now) }

  private func pause(_ connection: InboundConnection) {
    connection.channel.setOption(.autoRead, value: false).whenFailure { _ in }
    scheduleStallCheck(connection.channel.eventLoop)
  }

  private func scheduleStallCheck(_ loop: any EventLoop) {
    guard !isStallCheckScheduled else { return }
    isStallCheckScheduled = true
    loop.assumeIsolated().scheduleTask(in: Self.idleTimeout) { [self] in
      isStallCheckScheduled = false
      for connection in queue where isMember(connection) { remove(connection) }
      guard queue.count > 1 else { return }
      let now = loop.now
      if now - lastProgressTime >= Self.idleTimeout || now - activeSince >= Self.frameTimeout {
        // Dequeue the connection first, because closing it may take a while.
        let stalled = queue[0]
        remove(stalled)
        stalled.channel.close(promise: nil)
      }
      scheduleStallCheck(loop)
    }
  }
}
