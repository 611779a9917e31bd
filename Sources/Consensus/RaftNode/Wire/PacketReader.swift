import LogBuffers
import LogFormat
import Raft

/// Decodes the fields of a message sequentially.
///
/// The reader rejects flags other than 0 and 1, and counters so large that sums could overflow.
struct PacketReader: ~Escapable {
  private var reader: ByteReader

  @_lifetime(copy bytes)
  init(_ bytes: RawSpan) { reader = ByteReader(bytes) }

  var remaining: Int { reader.remaining }

  @_lifetime(self: copy self)
  mutating func remainder() throws(FormatError) -> Bytes {
    Bytes(copying: try reader.span(reader.remaining))
  }

  @_lifetime(self: copy self)
  private mutating func flag() throws(FormatError) -> Bool {
    let offset = reader.offset
    let value = try reader.u8()
    guard value <= 1 else { throw FormatError(.inconsistent, "invalid flag \(value)", at: offset) }
    return value == 1
  }

  @_lifetime(self: copy self)
  private mutating func size() throws(FormatError) -> Int { Int(try reader.counter()) }

  @_lifetime(self: copy self)
  private mutating func duration() throws(FormatError) -> Duration {
    .nanoseconds(Int64(try reader.counter()))
  }

  @_lifetime(self: copy self)
  mutating func clockReading() throws(FormatError) -> ClockReading {
    ClockReading(time: try logTime(), timeline: try reader.u64())
  }

  @_lifetime(self: copy self)
  private mutating func logTime() throws(FormatError) -> LogTime {
    LogTime(milliseconds: try reader.counter())
  }

  @_lifetime(self: copy self)
  private mutating func position() throws(FormatError) -> LogPosition {
    LogPosition(term: try reader.counter(), index: try reader.counter())
  }

  @_lifetime(self: copy self)
  private mutating func boot() throws(FormatError) -> Boot {
    Boot(counter: try reader.counter(), random: try reader.u64())
  }

  @_lifetime(self: copy self)
  private mutating func epoch() throws(FormatError) -> ReplicationEpoch {
    let addedAt = try reader.counter()
    let isKnown = try flag()
    let boot = try boot()
    return ReplicationEpoch(addedAt: addedAt, boot: isKnown ? boot : nil)
  }

  @_lifetime(self: copy self)
  mutating func vote() throws(FormatError) -> VoteRequest {
    VoteRequest(
      term: try reader.counter(), last: try position(), voterIncarnation: try reader.uid(),
      isTransfer: try flag())
  }

  @_lifetime(self: copy self)
  mutating func voteReply() throws(FormatError) -> VoteReply {
    VoteReply(term: try reader.counter(), isGranted: try flag())
  }

  /// Returns the request without its entries, and the index of its last entry (0 for a heartbeat).
  @_lifetime(self: copy self)
  mutating func append() throws(FormatError) -> (request: AppendRequest, last: LogIndex) {
    var request = AppendRequest(
      previous: try position(), commit: try reader.counter(), epoch: try epoch(),
      firstContactIndex: try reader.counter())
    let isAcknowledged = try flag()
    let acknowledged = try position()
    request.acknowledged = isAcknowledged ? acknowledged : nil
    request.round = try reader.u64()
    let last = try reader.counter()
    request.electionTimeoutMilliseconds = try reader.u32()
    if try flag() { (request.sentAt, request.requestsLease) = (try duration(), try flag()) }
    return (request, last)
  }

  @_lifetime(self: copy self)
  mutating func appendReply() throws(FormatError) -> AppendReply {
    let raw = try reader.u8()
    guard let kind = AppendResultKind(rawValue: raw) else {
      throw FormatError(.unsupported, "unknown append result \(raw)")
    }
    let result: AppendReply.Result
    switch kind {
    case .matched: result = .matched(try reader.counter())
    case .rejected: result = .rejected(previous: try reader.counter(), hint: try position())
    case .bootMismatch: result = .bootMismatch
    case .staleTerm: result = .staleTerm
    case .busy: result = .busy
    case .entryLost: result = .entryLost(try reader.counter())
    }
    var reply = AppendReply(result, epoch: try epoch(), round: try reader.u64())
    if try flag() {
      var space = SpaceReport()
      space.freeBytes = try size(in: -SpaceBudget.unlimited...SpaceBudget.unlimited)
      space.promisedBytes = try size(in: -SpaceBudget.unlimited...SpaceBudget.unlimited)
      space.cleanerBytes = try size(in: 0...SpaceBudget.unlimited)
      space.stepBytes = try size(in: 0...space.stepBytes)
      (space.applied, space.isFull) = (try reader.counter(), try flag())
      let flags = try reader.u8()
      (space.needsCleaning, space.isBlocked) = (flags & 1 != 0, flags & 2 != 0)
      (space.awaitsSnapshot, space.copies) = (flags & 4 != 0, Int(try reader.u8()) + 1)
      guard space.copies <= 3, flags <= 7 else {
        throw FormatError(
          .outOfRange,
          "a space report has \(space.copies) copies (limit 3) and flags \(flags) (limit 7)")
      }
      reply.space = space
    }
    if try flag() {
      reply.timing = HeartbeatTiming(
        sentAt: try duration(), voteLease: try duration(), writeLatency: try duration(),
        applied: try reader.counter())
    }
    return reply
  }

  @_lifetime(self: copy self)
  mutating func chunk(
    _ bytes: Bytes, isSegment: Bool
  ) throws(FormatError) -> FileChunk {
    let chunk = FileChunk(
      file: try isSegment ? .segment(segment()) : .snapshot(snapshot()), offset: try size(),
      bytes: bytes.count, epoch: try epoch(),
      firstContactIndex: try reader.counter())
    guard try reader.u32() == CRC32C.checksum(bytes.span) else {
      throw FormatError(.badChecksum, "chunk checksum mismatch")
    }
    return chunk
  }

  @_lifetime(self: copy self)
  private mutating func segment() throws(FormatError) -> SegmentInfo {
    SegmentInfo(
      uid: try reader.uid(), previous: try position(), last: try position(), bytes: try size(),
      digest: try reader.u32())
  }

  @_lifetime(self: copy self)
  private mutating func snapshot() throws(FormatError) -> SnapshotInfo {
    let (position, boundary) = (try position(), try position())
    let index = try reader.counter()
    let length = Int(try reader.u32())
    let configuration = try Configuration(decoding: try reader.span(length))
    return SnapshotInfo(
      position: position,
      configuration: ConfigurationEntry(index: index, configuration: configuration),
      uid: try reader.uid(), bytes: try size(), boundary: boundary,
      time: try logTime())
  }

  @_lifetime(self: copy self)
  mutating func chunkReply() throws(FormatError) -> FileChunkReply {
    let uid = try reader.uid()
    let isAccepted = try flag()
    let received = try size()
    return FileChunkReply(uid: uid, received: isAccepted ? received : nil, epoch: try epoch())
  }

  @_lifetime(self: copy self)
  mutating func read() throws(FormatError) -> ReadRequest {
    ReadRequest(id: RequestID(rawValue: try reader.u64()), boot: try boot())
  }

  @_lifetime(self: copy self)
  mutating func readReply() throws(FormatError) -> ReadReply {
    let id = RequestID(rawValue: try reader.u64())
    let boot = try boot()
    let isKnown = try flag()
    let index = try reader.counter()
    return ReadReply(id: id, boot: boot, index: isKnown ? index : nil)
  }

  /// Decodes a forwarded proposal. Its entry count and size come from the attached `batches`.
  @_lifetime(self: copy self)
  mutating func propose(_ batches: [Batch]) throws(FormatError) -> ProposeRequest {
    let id = RequestID(rawValue: try reader.u64())
    let boot = try boot()
    let sequence = try reader.counter()
    let isFenced = try flag()
    // The conditions are only compared, so they can have any value.
    let fence = try reader.u64()
    let isConditional = try flag()
    let expectedLastIndex = try reader.u64()
    guard let spaceUse = SpaceUse(rawValue: try reader.u8()) else {
      throw FormatError(.unsupported, "unknown use of space in a proposal")
    }
    let stateBytes = try size(in: 0...SpaceBudget.unlimited)
    guard batches.count == 1, let batch = batches.first, batch.header.firstIndex == 1 else {
      throw FormatError(.inconsistent, "a proposal must be one batch that starts at index 1")
    }
    // Limit the uncompressed size, because the leader may store and replicate the batch
    // uncompressed.
    let bytes = PayloadBatch.bytes(of: batch)
    guard bytes <= Layout.entryBytesMax else {
      throw FormatError(
        .inconsistent, "proposal has \(bytes) bytes (limit \(Layout.entryBytesMax))")
    }
    let kind = try batch.rows()[0].kind
    guard kind == .data || kind == .control else {
      throw FormatError(.inconsistent, "a follower cannot propose entries of kind \(kind)")
    }
    var proposal = Proposal(
      id: id, count: batch.header.count, bytes: bytes, fence: isFenced ? fence : nil)
    proposal.expectedLastIndex = isConditional ? expectedLastIndex : nil
    proposal.kind = kind
    (proposal.spaceUse, proposal.stateBytes) = (spaceUse, stateBytes)
    return ProposeRequest(proposal: proposal, boot: boot, sequence: sequence)
  }

  @_lifetime(self: copy self)
  mutating func proposeReply() throws(FormatError) -> ProposeReply {
    ProposeReply(
      id: RequestID(rawValue: try reader.u64()), boot: try boot(), outcome: try outcome())
  }

  @_lifetime(self: copy self)
  mutating func repair() throws(FormatError) -> RepairRequest {
    RepairRequest(
      first: try reader.counter(), last: try reader.counter(), acceptsPartialBatch: try flag())
  }

  @_lifetime(self: copy self)
  mutating func repairReply() throws(FormatError) -> RepairReply {
    RepairReply(
      first: try reader.counter(), compacted: try reader.counter(), term: try reader.counter(),
      mayHaveLostEntries: try flag(), corruptThrough: try reader.counter(),
      applied: try reader.counter())
  }

  @_lifetime(self: copy self)
  private mutating func outcome() throws(FormatError) -> RequestOutcome {
    let raw = try reader.u8()
    guard let kind = OutcomeKind(rawValue: raw) else {
      throw FormatError(.unsupported, "unknown proposal outcome \(raw)")
    }
    // The first argument of `transferring` is a node ID, which can be any 64-bit value. All other
    // arguments are read with `counter()`, which rejects values large enough to risk an overflow.
    let a = kind == .transferring ? try reader.u64() : try reader.counter()
    let b = try reader.counter()
    return switch kind {
    case .done: .done(LogPosition(term: a, index: b))
    case .unknown: .unknown
    case .unexpectedIndex: .rejected(.unexpectedIndex(last: a))
    case .notLeader: .rejected(.notLeader(hint: nil))
    // The unit is not encoded, because the limit on proposals is always in bytes.
    case .overloaded: .rejected(.overloaded(waiting: Int(a), limit: Int(b), unit: .bytes))
    case .fenced: .rejected(.fenced(current: a))
    case .transferring: .rejected(.transferring(to: a))
    case .malformed: .rejected(.malformed)
    case .noSpace: .rejected(.noSpace)
    case .reclaimingSpace: .rejected(.reclaimingSpace)
    case .tooLargeForDisk: .rejected(.tooLargeForDisk(bytes: Int(a), limit: Int(b)))
    }
  }

  @_lifetime(self: copy self)
  private mutating func size(in range: ClosedRange<Int>) throws(FormatError) -> Int {
    let bytes = Int(truncatingIfNeeded: try reader.u64())
    guard range.contains(bytes) else { throw FormatError(.outOfRange, "invalid size \(bytes)") }
    return bytes
  }
}
