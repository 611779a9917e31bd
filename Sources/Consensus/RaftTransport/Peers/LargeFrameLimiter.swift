// LargeFrameLimiter: guests that are no members, and of whom something long is arriving.
//
// What must always hold: one of them is read at a time, so that together they take the memory of one message, and of what
// one reading brings of each; the others wait in the order in which they came, and nobody waits long for one that does not
// go on. Whoever is not in the line is read.

import NIOCore

/// Touched on one event loop only.
final class LargeFrameLimiter {
  /// What the group says by now: somebody who waits may have become a member.
  private let isMember: (InboundConnection) -> Bool
  private var guests: [InboundConnection] = []
  /// When the first one began, and when more of it came.
  private var began = NIODeadline.uptimeNanoseconds(0)
  private var heard = NIODeadline.uptimeNanoseconds(0)
  private var isWatched = false

  /// How long the first one may say nothing, and take for it all, while others wait: their own systems give up on a
  /// connection that nobody reads for five seconds.
  private static let silenceMax = TimeAmount.seconds(1)
  private static let timeMax = TimeAmount.seconds(3)

  init(isMember: @escaping (InboundConnection) -> Bool) { self.isMember = isMember }

  /// More has come of what a guest is saying.
  func wait(_ guest: InboundConnection) {
    guard !isMember(guest) else { return }
    let now = guest.channel.eventLoop.now
    if guests.first === guest {
      heard = now
    } else if !guests.contains(where: { $0 === guest }) {
      guests.append(guest)
      if guests.count == 1 { begin(now) } else { hold(guest) }
    }
  }

  /// A guest has said it all, or is gone.
  func leave(_ guest: InboundConnection) {
    guard let place = guests.firstIndex(where: { $0 === guest }) else { return }
    guests.remove(at: place)
    // The reading that had it held may have brought the rest as well.
    guard place == 0 else { return goOn(guest) }
    guard let next = guests.first else { return }
    begin(next.channel.eventLoop.now)
    goOn(next)
  }

  private func goOn(_ guest: InboundConnection) {
    guest.channel.setOption(.autoRead, value: true).whenFailure { _ in }
  }

  private func begin(_ now: NIODeadline) { (began, heard) = (now, now) }

  /// Nothing more is read of it until it has its turn.
  private func hold(_ guest: InboundConnection) {
    guest.channel.setOption(.autoRead, value: false).whenFailure { _ in }
    watch(guest.channel.eventLoop)
  }

  private func watch(_ loop: any EventLoop) {
    guard !isWatched else { return }
    isWatched = true
    loop.assumeIsolated().scheduleTask(in: Self.silenceMax) { [self] in
      isWatched = false
      for guest in guests where isMember(guest) { leave(guest) }
      guard guests.count > 1 else { return }
      let now = loop.now
      if now - heard >= Self.silenceMax || now - began >= Self.timeMax {
        // To close it may take a while.
        let late = guests[0]
        leave(late)
        late.channel.close(promise: nil)
      }
      watch(loop)
    }
  }
}
