import NIOCore

/// Allows only one non-member connection at a time to receive a large frame.
///
/// The others are paused and resumed in FIFO order. This bounds their total memory to one frame,
/// plus one socket read per connection. A sender that stalls while others wait is disconnected.
///
/// Only queued connections are ever paused. All state is confined to the event loop.
final class LargeFrameLimiter {
  /// Checks the current configuration, because a paused peer may become a member.
  private let isMember: (InboundConnection) -> Bool
  /// The active connection, followed by the paused connections.
  private var guests: [InboundConnection] = []
  /// When the first connection in the queue became active.
  private var began = NIODeadline.uptimeNanoseconds(0)
  private var heard = NIODeadline.uptimeNanoseconds(0)
  private var isWatched = false

  /// How long the active connection may be idle while others wait.
  private static let silenceMax = TimeAmount.seconds(1)
  /// How long the active connection may take for its frame while others wait. Their senders'
  /// kernels drop a connection that is not read for five seconds; see `TCPKeepalive`.
  private static let timeMax = TimeAmount.seconds(3)

  init(isMember: @escaping (InboundConnection) -> Bool) { self.isMember = isMember }

  /// Records progress on a large frame, and pauses the connection if another one is active.
  func wait(_ connection: InboundConnection) {
    guard !isMember(connection) else { return }
    let now = connection.channel.eventLoop.now
    if guests.first === connection {
      heard = now
    } else if !guests.contains(where: { $0 === connection }) {
      guests.append(connection)
      if guests.count == 1 { begin(now) } else { hold(connection) }
    }
  }

  /// Dequeues a connection whose frame is complete, or that has closed or become a member.
  func leave(_ connection: InboundConnection) {
    guard let position = guests.firstIndex(where: { $0 === connection }) else { return }
    guests.remove(at: position)
    // The socket read that caused the pause may also have delivered the rest of the frame.
    guard position == 0 else { return goOn(connection) }
    guard let next = guests.first else { return }
    begin(next.channel.eventLoop.now)
    goOn(next)
  }

  private func goOn(_ connection: InboundConnection) {
    connection.channel.setOption(.autoRead, value: true).whenFailure { _ in }
  }

  private func begin(_ now: NIODeadline) { (began, heard) = (now, now) }

  private func hold(_ connection: InboundConnection) {
    connection.channel.setOption(.autoRead, value: false).whenFailure { _ in }
    watch(connection.channel.eventLoop)
  }

  private func watch(_ loop: any EventLoop) {
    guard !isWatched else { return }
    isWatched = true
    loop.assumeIsolated().scheduleTask(in: Self.silenceMax) { [self] in
      isWatched = false
      for connection in guests where isMember(connection) { leave(connection) }
      guard guests.count > 1 else { return }
      let now = loop.now
      if now - heard >= Self.silenceMax || now - began >= Self.timeMax {
        // Dequeue the connection first, because closing it may take a while.
        let stalled = guests[0]
        leave(stalled)
        stalled.channel.close(promise: nil)
      }
      watch(loop)
    }
  }
}
