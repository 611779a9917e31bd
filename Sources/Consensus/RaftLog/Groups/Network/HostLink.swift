import DequeModule

/// Carries the frames of all groups between two hosts, in messages that can be lost.
///
/// A loss, a silence or a restart begins a new *epoch*, which discards all frames on both sides. Within
/// an epoch, the frames of each group arrive completely and in order. A replica can therefore sleep:
/// it either receives its peer's next frame, or learns that the link was down.
///
/// Groups with large frames take turns, a piece each, and only `windowBytes` of those are in flight.
/// A small frame of another group does not wait for them.
///
///     offset size
///          0   16  the recipient's boot
///         16    8  epoch
///         24    8  bytes sent before this message in the epoch
///         32    8  bytes received in the epoch
///         40    4  groups that the sender leads
///         44    1  1 if the sender accepts more
///         45    8  part of the incarnation of its directory replica, or 0
///         53    1  flags: 1 its directory replica has a leader, 2 the recipient was removed
///         54       frames; a message without any is a heartbeat
package struct HostLink: Sendable {
  package struct Load: Hashable, Sendable {
    var leaderCount = 0
    var acceptsLeaders = false
    var directoryIncarnation: UInt64 = 0
    var hasDirectoryLeader = false
    /// A host that was removed while it was down gets no more entries from the directory group.
    var isReceiverRemoved = false

    package init() {}
  }

  /// The state that a new epoch discards.
  private struct Traffic {
    var (sent, received, acknowledged, reported): (UInt64, UInt64, UInt64, UInt64) = (0, 0, 0, 0)
    var small = Deque<GroupFrame>()
    var backlogs: [UInt64: (frames: Deque<GroupFrame>, bytes: Int)] = [:]
    var turns = Deque<UInt64>()
    var queuedBytes = 0
    var pieces: [UInt64: [Bytes]] = [:]
    var pieceBytes = 0
    var needsMessage = true
    var silentTicks = 0
    var windowBytes = windowBytesMin
    var acknowledgedAtTick: UInt64 = 0
  }

  /// The ticks without a message after which the link is down.
  package static let silentTicksMax = 8
  private static let pieceBytes = 32 << 10
  private static let messageBytes = 64 << 10
  private static let (windowBytesMin, windowBytesMax) = (128 << 10, 16 << 20)
  /// Packets are dropped beyond these sizes, unless they are small and their group has no backlog.
  private static let (backlogBytesMax, queuedBytesMax) = (16 << 20, 64 << 20)
  /// The most that either side holds. It is reached only if the peer does not keep up with small frames.
  static let bytesMax = 2 * queuedBytesMax + Layout.entryBytesMax

  private let localBoot: UID
  /// The boot of the process at the peer's address.
  package private(set) var peerBoot: UID?
  package private(set) var peerLoad = Load()
  private var epoch: UInt64 = 0
  /// The shortest round trip of a handshake.
  private var roundTrip = Duration.zero
  private var traffic = Traffic()

  package init(localBoot: UID) { self.localBoot = localBoot }

  /// The current epoch, once messages have passed in both directions. Nil while the link is down.
  package var openEpoch: UInt64? { traffic.acknowledged > 0 ? epoch : nil }

  package mutating func didConnect(to boot: UID, roundTrip: Duration) {
    if exchange(&peerBoot, with: boot) != boot {
      reset()
      self.roundTrip = roundTrip
    }
    self.roundTrip = min(self.roundTrip, roundTrip)
  }

  package mutating func reset() { (epoch, traffic) = (epoch + 1, Traffic()) }

  /// Requests a heartbeat. Silence is counted in ticks, so a pause of this process does not count.
  package mutating func tick(interval: Duration = .milliseconds(200)) {
    // Twice what a round trip delivers lets the rate grow, and delays small frames by one more at most.
    let delivered = traffic.acknowledged - traffic.acknowledgedAtTick
    traffic.acknowledgedAtTick = traffic.acknowledged
    let wanted = min(Double(delivered) * 2 * (roundTrip / interval), Double(Self.windowBytesMax))
    traffic.windowBytes = max(Int(wanted), traffic.windowBytes * 7 / 8, Self.windowBytesMin)
    traffic.needsMessage = true
    traffic.silentTicks += 1
    if openEpoch != nil, traffic.silentTicks > Self.silentTicksMax { reset() }
  }

  // MARK: Sending

  /// Returns false if the link is down, or if the frame is a packet that does not fit.
  package mutating func enqueue(_ frame: GroupFrame) -> Bool {
    guard openEpoch != nil else { return false }
    let backlog = traffic.backlogs[frame.group]?.bytes
    if backlog == nil, frame.bytes <= Self.pieceBytes {
      traffic.small.append(frame)
    } else {
      let isFull = backlog ?? 0 > Self.backlogBytesMax || traffic.queuedBytes > Self.queuedBytesMax
      if isFull, frame.kind == .packet { return false }
      if backlog == nil { traffic.turns.append(frame.group) }
      traffic.backlogs[frame.group, default: ([], 0)].frames.append(frame)
      traffic.backlogs[frame.group]!.bytes += frame.bytes
    }
    traffic.queuedBytes += frame.bytes
    if traffic.queuedBytes > Self.bytesMax { reset() }
    return true
  }

  /// Returns the next message. If it cannot be sent, call `reset`.
  package mutating func nextMessage(load: Load) -> Bytes? {
    let inFlight = traffic.sent - traffic.acknowledged
    let sendsSmall = !traffic.small.isEmpty && inFlight < 2 * Self.windowBytesMax
    let sendsPieces = !traffic.turns.isEmpty && inFlight < traffic.windowBytes
    guard let peerBoot, traffic.needsMessage || sendsSmall || sendsPieces else { return nil }
    var writer = ByteWriter(capacity: 256 + min(traffic.queuedBytes, 2 * Self.messageBytes))
    for value in [peerBoot.high, peerBoot.low, epoch, traffic.sent, traffic.received] {
      writer.u64(value)
    }
    writer.u32(UInt32(load.leaderCount))
    writer.u8(load.acceptsLeaders ? 1 : 0)
    writer.u64(load.directoryIncarnation)
    writer.u8((load.hasDirectoryLeader ? 1 : 0) | (load.isReceiverRemoved ? 2 : 0))
    while sendsSmall, writer.count < Self.messageBytes, let frame = traffic.small.popFirst() {
      _ = write(frame, to: &writer)
    }
    while sendsPieces, writer.count < Self.messageBytes, let group = traffic.turns.popFirst() {
      var backlog = traffic.backlogs.removeValue(forKey: group)!
      let queued = traffic.queuedBytes
      if let rest = write(backlog.frames.removeFirst(), to: &writer) {
        backlog.frames.prepend(rest)
      }
      backlog.bytes -= queued - traffic.queuedBytes
      guard !backlog.frames.isEmpty else { continue }
      traffic.backlogs[group] = backlog
      traffic.turns.append(group)
    }
    traffic.sent += UInt64(writer.count)
    (traffic.needsMessage, traffic.reported) = (false, traffic.received)
    return writer.finish()
  }

  /// Writes the first piece of a frame, and returns the rest.
  private mutating func write(_ frame: GroupFrame, to writer: inout ByteWriter) -> GroupFrame? {
    let piece: Bytes = frame.payload[0..<min(frame.payload.count, Self.pieceBytes)]
    var rest = piece.count < frame.payload.count ? frame : nil
    rest?.payload = frame.payload[piece.count..<frame.payload.count]
    writer.u64(frame.group)
    writer.u64(frame.session)
    writer.u8(frame.kind.rawValue)
    writer.u8(rest == nil ? 0 : 1)
    writer.u32(UInt32(piece.count))
    writer.bytes(piece.span)
    traffic.queuedBytes -= frame.bytes - (rest?.bytes ?? 0)
    return rest
  }

  // MARK: Receiving

  /// Returns the frames that a message completes. After an error, call `reset`.
  package mutating func receive(_ message: Bytes, from boot: UID) throws(FormatError)
    -> [GroupFrame]
  {
    var reader = ByteReader(message.span)
    let recipient = UID(high: try reader.u64(), low: try reader.u64())
    let (peerEpoch, offset) = (try reader.counter(), try reader.u64())
    let acknowledged = try reader.u64()
    guard boot == peerBoot, recipient == localBoot, peerEpoch >= epoch else { return [] }
    if peerEpoch > epoch { (epoch, traffic) = (peerEpoch, Traffic()) }
    guard offset == traffic.received, (traffic.acknowledged...traffic.sent).contains(acknowledged)
    else {
      reset()
      return []
    }
    traffic.received += UInt64(message.count)
    (traffic.acknowledged, traffic.silentTicks) = (acknowledged, 0)
    if offset == 0 || traffic.received - traffic.reported >= Self.pieceBytes {
      traffic.needsMessage = true
    }
    (peerLoad.leaderCount, peerLoad.acceptsLeaders) = (Int(try reader.u32()), try reader.u8() == 1)
    peerLoad.directoryIncarnation = try reader.u64()
    let flags = try reader.u8()
    (peerLoad.hasDirectoryLeader, peerLoad.isReceiverRemoved) = (flags & 1 != 0, flags & 2 != 0)
    var frames: [GroupFrame] = []
    while reader.remaining > 0 {
      let (group, session) = (try reader.u64(), try reader.u64())
      let (code, isPartial, count) = (try reader.u8(), try reader.u8() != 0, Int(try reader.u32()))
      guard let kind = GroupFrame.Kind(rawValue: code), openEpoch != nil,
        !isPartial || kind == .packet && count == Self.pieceBytes,
        traffic.pieceBytes < Self.bytesMax
      else {
        throw FormatError(.inconsistent, "unexpected frame of kind \(code) with \(count) bytes")
      }
      let piece = Bytes(copying: try reader.span(count))
      if isPartial {
        traffic.pieces[group, default: []].append(piece)
        traffic.pieceBytes += count
      }
      let payload = isPartial ? Bytes() : join(piece, of: group)
      frames.append(
        GroupFrame(isPartial ? .progress : kind, group: group, session: session, payload))
    }
    return frames
  }

  private mutating func join(_ last: Bytes, of group: UInt64) -> Bytes {
    guard let pieces = traffic.pieces.removeValue(forKey: group) else { return last }
    traffic.pieceBytes -= pieces.count * Self.pieceBytes
    var writer = ByteWriter(capacity: pieces.count * Self.pieceBytes + last.count)
    for piece in pieces + [last] { writer.bytes(piece.span) }
    return writer.finish()
  }
}
