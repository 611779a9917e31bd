package import LogBuffers
import LogFormat
import Raft

extension Packet {
  /// The packet in the wire format documented on `Packet`.
  package var encoded: Bytes {
    let head = encodedHead
    var writer = ByteWriter(capacity: head.count + attachedBytes)
    writer.bytes(head.span)
    forEachAttachment { writer.bytes($0.span) }
    return writer.finish()
  }

  /// The total size of the batches and the chunk, which follow `encodedHead`.
  package var attachedBytes: Int { batches.reduce(chunk.count) { $0 + $1.bytes.count } }

  /// Passes the parts that follow `encodedHead` to `body`, in order and without copying them.
  package func forEachAttachment(_ body: (Bytes) -> Void) {
    for batch in batches { body(batch.bytes) }
    if !chunk.isEmpty { body(chunk) }
  }

  /// The header and the message fields, with which `encoded` starts.
  package var encodedHead: Bytes {
    var writer = ByteWriter(capacity: Self.headerBytes + 256)
    writer.fill(0, count: Self.headerBytes)
    let kind = writer.message(envelope.message, chunk)
    if kind == .append {
      writer.u64(clock.time.milliseconds)
      writer.u64(clock.timeline)
    }
    let fields = writer.count - Self.headerBytes
    precondition(fields <= Self.fieldBytesMax, "message fields are too large: \(fields) bytes")
    writer.replace(at: 4, with: Self.version)
    writer.replace(at: 5, with: kind.rawValue)
    writer.replace(at: 8, with: envelope.from)
    writer.replace(at: 16, with: envelope.to)
    writer.replace(at: 24, with: envelope.term)
    writer.replace(at: 32, with: UInt32(fields))
    writer.replace(at: 36, with: UInt32(attachedBytes))
    let checksum = writer.crc32c(4..<writer.count)
    writer.replace(at: 0, with: checksum)
    return writer.finish()
  }
}

extension ByteWriter {
  fileprivate mutating func message(_ message: Message, _ chunk: Bytes) -> PacketKind {
    switch message {
    case .preVote(let request):
      vote(request)
      return .preVote
    case .preVoteReply(let reply):
      voteReply(reply)
      return .preVoteReply
    case .vote(let request):
      vote(request)
      return .vote
    case .voteReply(let reply):
      voteReply(reply)
      return .voteReply
    case .append(let request):
      append(request)
      return .append
    case .appendReply(let reply):
      appendReply(reply)
      return .appendReply
    case .chunk(let request):
      precondition(
        request.bytes == chunk.count, "chunk has \(chunk.count) bytes, expected \(request.bytes)")
      let kind = transferFile(request.file)
      u64(UInt64(request.offset))
      epoch(request.epoch)
      u64(request.firstContactIndex)
      u32(CRC32C.checksum(chunk.span))
      return kind
    case .chunkReply(let reply):
      uid(reply.uid)
      u8(reply.received == nil ? 0 : 1)
      u64(UInt64(reply.received ?? 0))
      epoch(reply.epoch)
      return .chunkReply
    case .timeoutNow: return .timeoutNow
    case .read(let request):
      u64(request.id.rawValue)
      boot(request.boot)
      return .read
    case .readReply(let reply):
      u64(reply.id.rawValue)
      boot(reply.boot)
      u8(reply.index == nil ? 0 : 1)
      u64(reply.index ?? 0)
      return .readReply
    case .propose(let request):
      u64(request.proposal.id.rawValue)
      boot(request.boot)
      u64(request.sequence)
      u8(request.proposal.fence == nil ? 0 : 1)
      u64(request.proposal.fence ?? 0)
      u8(request.proposal.expectedLastIndex == nil ? 0 : 1)
      u64(request.proposal.expectedLastIndex ?? 0)
      u8(request.proposal.spaceUse.rawValue)
      u64(UInt64(request.proposal.stateBytes))
      return .propose
    case .proposeReply(let reply):
      u64(reply.id.rawValue)
      boot(reply.boot)
      outcome(reply.outcome)
      return .proposeReply
    case .repair(let request):
      u64(request.first)
      u64(request.last)
      u8(request.acceptsPartialBatch ? 1 : 0)
      return .repair
    case .repairReply(let reply):
      u64(reply.first)
      u64(reply.compacted)
      u64(reply.term)
      u8(reply.mayHaveLostEntries ? 1 : 0)
      u64(reply.corruptThrough)
      u64(reply.applied)
      return .repairReply
    case .runtime(let contents):
      bytes(contents.span)
      return .runtime
    }
  }

  private mutating func outcome(_ outcome: RequestOutcome) {
    let (kind, a, b): (OutcomeKind, UInt64, UInt64) =
      switch outcome {
      case .done(let position): (.done, position.term, position.index)
      case .unknown: (.unknown, 0, 0)
      case .rejected(.overloaded(let pending, let limit, _)):
        (.overloaded, UInt64(pending), UInt64(limit))
      case .rejected(.fenced(let current)): (.fenced, current, 0)
      case .rejected(.unexpectedIndex(let last)): (.unexpectedIndex, last, 0)
      case .rejected(.transferring(let target)): (.transferring, target, 0)
      case .rejected(.malformed): (.malformed, 0, 0)
      case .rejected(.noSpace): (.noSpace, 0, 0)
      case .rejected(.reclaimingSpace): (.reclaimingSpace, 0, 0)
      case .rejected(.tooLargeForDisk(let bytes, let limit)):
        (.tooLargeForDisk, UInt64(bytes), UInt64(limit))
      // All other reasons are specific to this node. Encode them as `notLeader`, so that the node
      // that forwarded the proposal can try elsewhere.
      case .rejected: (.notLeader, 0, 0)
      }
    u8(kind.rawValue)
    u64(a)
    u64(b)
  }

  private mutating func position(_ position: LogPosition) {
    u64(position.term)
    u64(position.index)
  }

  private mutating func boot(_ boot: Boot) {
    u64(boot.counter)
    u64(boot.random)
  }

  private mutating func epoch(_ epoch: ReplicationEpoch) {
    u64(epoch.addedAt)
    u8(epoch.boot == nil ? 0 : 1)
    boot(epoch.boot ?? Boot(counter: 0, random: 0))
  }

  private mutating func vote(_ request: VoteRequest) {
    u64(request.term)
    position(request.last)
    uid(request.voterIncarnation)
    u8(request.isTransfer ? 1 : 0)
  }

  private mutating func voteReply(_ reply: VoteReply) {
    u64(reply.term)
    u8(reply.isGranted ? 1 : 0)
  }

  private mutating func append(_ request: AppendRequest) {
    position(request.previous)
    u64(request.commit)
    epoch(request.epoch)
    u64(request.firstContactIndex)
    u8(request.acknowledged == nil ? 0 : 1)
    position(request.acknowledged ?? LogPosition())
    u64(request.round)
    u64(request.entries?.last ?? 0)
    u32(request.electionTimeoutMilliseconds)
    u8(request.sentAt == nil ? 0 : 1)
    if let sentAt = request.sentAt {
      duration(sentAt)
      u8(request.requestsLease ? 1 : 0)
    }
  }

  private mutating func appendReply(_ reply: AppendReply) {
    switch reply.result {
    case .matched(let index):
      u8(AppendResultKind.matched.rawValue)
      u64(index)
    case .rejected(let previous, let hint):
      u8(AppendResultKind.rejected.rawValue)
      u64(previous)
      position(hint)
    case .bootMismatch: u8(AppendResultKind.bootMismatch.rawValue)
    case .staleTerm: u8(AppendResultKind.staleTerm.rawValue)
    case .busy: u8(AppendResultKind.busy.rawValue)
    case .entryLost(let index):
      u8(AppendResultKind.entryLost.rawValue)
      u64(index)
    }
    epoch(reply.epoch)
    u64(reply.round)
    u8(reply.space == nil ? 0 : 1)
    if let space = reply.space {
      for bytes in [space.freeBytes, space.promisedBytes, space.cleanerBytes, space.stepBytes] {
        u64(UInt64(truncatingIfNeeded: bytes))
      }
      u64(space.applied)
      u8(space.isFull ? 1 : 0)
      u8((space.needsCleaning ? 1 : 0) | (space.isBlocked ? 2 : 0) | (space.awaitsSnapshot ? 4 : 0))
      u8(UInt8(space.copies - 1))
    }
    u8(reply.timing == nil ? 0 : 1)
    guard let timing = reply.timing else { return }
    for value in [timing.sentAt, timing.voteLease, timing.writeLatency] { duration(value) }
    u64(timing.applied)
  }

  private mutating func duration(_ duration: Duration) {
    u64(UInt64(clamping: duration.totalNanoseconds))
  }

  private mutating func transferFile(_ file: TransferFile) -> PacketKind {
    switch file {
    case .snapshot(let info):
      snapshot(info)
      return .snapshot
    case .segment(let info):
      uid(info.uid)
      position(info.previous)
      position(info.last)
      u64(UInt64(info.bytes))
      u32(info.digest)
      return .segment
    }
  }

  private mutating func snapshot(_ info: SnapshotInfo) {
    position(info.position)
    position(info.boundary)
    u64(info.configuration.index)
    let configuration = info.configuration.configuration.encoded
    u32(UInt32(configuration.count))
    bytes(configuration.span)
    uid(info.uid)
    u64(UInt64(info.bytes))
    u64(info.time.milliseconds)
  }
}
