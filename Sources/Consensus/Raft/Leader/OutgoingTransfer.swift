// Delivery: a file on its way to a follower: a snapshot (Raft section 7), or a sealed segment.
//
// What must always hold: what was sent and has not arrived is no more than the window; where something is lost it begins
// again behind what has arrived.

import LogFormat

struct OutgoingTransfer: Hashable {
  let shipment: TransferFile
  /// Everything before this offset has arrived.
  private(set) var received = 0
  /// Everything before this offset was sent.
  private(set) var sent = 0
  /// Heartbeats since something has arrived, and how many there may be: twice as many as there were before.
  private var silence = 0
  private var patience = 0
  /// The follower has said since then that it has all of it, and is not done yet.
  private var isInstalling = false

  init(_ shipment: TransferFile) { self.shipment = shipment }

  /// The entry with which a follower has no use for the file any more.
  ///
  /// - Parameter compacted: the last entry that the log has forgotten: with what follows a follower can go on.
  func needless(behind compacted: LogIndex) -> LogIndex {
    switch shipment {
    case .snapshot(let info): min(compacted, info.position.index)
    // It takes all of a segment or nothing.
    case .segment(let info): info.previous.index + 1
    }
  }

  /// True while nothing is on its way, and not everything has arrived.
  var rests: Bool { sent <= received && sent < shipment.bytes }

  /// The chunk that may be sent next.
  func next(_ options: RaftOptions) -> Range<Int>? {
    let window = options.chunkBytes * options.chunksMax
    guard sent < shipment.bytes, sent - received < window else { return nil }
    return sent..<min(shipment.bytes, sent + options.chunkBytes)
  }

  mutating func sent(through offset: Int) { sent = offset }

  /// - Returns: false for an offset that cannot be.
  mutating func received(through offset: Int) -> Bool {
    guard offset >= 0, offset <= shipment.bytes else { return false }
    if offset > received {
      patience = 2 * silence
      silence = 0
    }
    // Less than before: the follower has lost what it had.
    received = offset
    sent = max(sent, offset)
    return true
  }

  mutating func beingInstalled() { isInstalling = true }

  /// The connection is gone, and what was on its way with it.
  mutating func interrupted() {
    sent = min(sent, received)
    (silence, patience) = (0, 0)
  }

  /// However long the follower was away, it is not waited for longer than that once it is back.
  private static let patienceMax = Duration.seconds(60)

  /// Begins again behind what has arrived, if nothing has for an election timeout, or for longer where links are slow: what
  /// is on its way twice makes them slower. Where all of it has arrived the last chunk is repeated: a follower that could
  /// not install it asks for it from its beginning then.
  mutating func retryIfStuck(_ options: RaftOptions) {
    defer { isInstalling = false }
    guard !isInstalling else { return }
    silence += 1
    let limit = max(patience, Int(options.electionTimeout / options.heartbeatInterval))
    guard silence > limit else { return }
    patience = min(2 * limit, Int(Self.patienceMax / options.heartbeatInterval))
    silence = 0
    sent = received < shipment.bytes ? received : max(0, received - options.chunkBytes)
  }
}
