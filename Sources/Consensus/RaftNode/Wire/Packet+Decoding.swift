package import LogBuffers
package import LogFormat
import Raft

// Decodes packets. Input from peers is untrusted and is validated before use.
extension Packet {
  /// Decodes and validates a packet.
  ///
  /// - Parameters:
  ///   - bytes: The body of one transport frame, without the frame's length and checksum.
  ///   - group: The group ID that all attached batches must have.
  package init(decoding bytes: Bytes, group: UID) throws(FormatError) {
    guard bytes.count >= Self.headerBytes else {
      throw FormatError(.truncated, "message of \(bytes.count) bytes is shorter than its header")
    }
    let header = try PacketHeader(bytes.span)
    let end = Self.headerBytes + header.fieldBytes
    guard bytes.count == end + header.attachedBytes else {
      throw FormatError(
        .truncated, "message has \(bytes.count) bytes, expected \(end + header.attachedBytes)",
        at: 32)
    }
    guard CRC32C.checksum(bytes[4..<end].span) == header.checksum else {
      throw FormatError(.badChecksum, "message checksum mismatch")
    }
    let attachment = bytes[end..<bytes.count]
    var reader = PacketReader(bytes[Self.headerBytes..<end].span)
    var batches: [Batch] = []
    var (chunk, clock) = (Bytes(), ClockReading())
    let message: Message
    switch header.kind {
    case .append:
      let (request, last) = try reader.append()
      clock = try reader.clockReading()
      batches = try Self.batches(attachment, group)
      message = .append(try request.with(batches, through: last))
    case .snapshot, .segment:
      chunk = attachment
      message = .chunk(try reader.chunk(attachment, isSegment: header.kind == .segment))
    case .preVote: message = .preVote(try reader.vote())
    case .preVoteReply: message = .preVoteReply(try reader.voteReply())
    case .vote: message = .vote(try reader.vote())
    case .voteReply: message = .voteReply(try reader.voteReply())
    case .appendReply: message = .appendReply(try reader.appendReply())
    case .chunkReply: message = .chunkReply(try reader.chunkReply())
    case .timeoutNow: message = .timeoutNow
    case .read: message = .read(try reader.read())
    case .readReply: message = .readReply(try reader.readReply())
    case .propose:
      batches = try Self.batches(attachment, group)
      message = .propose(try reader.propose(batches))
    case .proposeReply: message = .proposeReply(try reader.proposeReply())
    case .repair: message = .repair(try reader.repair())
    case .repairReply:
      batches = try Self.batches(attachment, group)
      message = .repairReply(try reader.repairReply())
    case .runtime: message = .runtime(try reader.remainder())
    }
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "trailing bytes after the message fields", at: end)
    }
    if !attachment.isEmpty, !header.kind.hasAttachment {
      throw FormatError(.inconsistent, "this message kind does not allow an attachment", at: 36)
    }
    self.init(
      Envelope(from: header.from, to: header.to, term: header.term, message), batches: batches,
      chunk: chunk, clock: clock)
  }

  private static func batches(
    _ attachment: Bytes, _ group: UID
  ) throws(FormatError) -> [Batch] {
    var batches: [Batch] = []
    var rest = attachment
    while !rest.isEmpty {
      let batch = try Batch(rest)
      guard batch.header.group == group else {
        throw FormatError(.inconsistent, "batch belongs to another cluster (\(batch.header.group))")
      }
      // Verify the payloads too. Once the batch is in the log, it is too late to reject it.
      try batch.verify()
      batches.append(batch)
      rest = rest[batch.bytes.count..<rest.count]
    }
    return batches
  }
}

extension AppendRequest {
  /// Returns a copy of the request with its entry metadata filled in from `batches`. The metadata
  /// covers the indices from `previous.index + 1` through `last`. A heartbeat, for which `last` is
  /// 0, is returned unchanged.
  fileprivate func with(
    _ batches: [Batch], through last: LogIndex
  ) throws(FormatError) -> AppendRequest {
    guard last > 0 else {
      guard batches.isEmpty else {
        throw FormatError(.inconsistent, "heartbeat has attached batches")
      }
      return self
    }
    let first = previous.index + 1
    guard last >= first, let firstBatch = batches.first, firstBatch.header.firstIndex <= first,
      firstBatch.header.lastIndex >= first, batches.last!.header.lastIndex >= last,
      batches.last!.header.firstIndex <= last
    else {
      throw FormatError(.inconsistent, "attached batches do not match entries \(first) to \(last)")
    }
    var request = self
    request.entries = try Self.slice(of: batches, first...last)
    return request
  }

  private static func slice(
    of batches: [Batch], _ indices: ClosedRange<LogIndex>
  ) throws(FormatError) -> LogSlice {
    var runs = TermRuns()
    var configurations: [ConfigurationEntry] = []
    var bytes = 0
    var next = batches[0].header.firstIndex
    for batch in batches {
      guard batch.header.firstIndex == next else {
        throw FormatError(.inconsistent, "attached batches are not contiguous at entry \(next)")
      }
      next = batch.header.lastIndex + 1
      bytes += batch.bytes.count
      for (i, row) in try batch.rows().enumerated() {
        let index = batch.header.firstIndex + LogIndex(i)
        guard indices.contains(index) else { continue }
        if runs.last?.term != row.term { runs.append(TermRun(firstIndex: index, term: row.term)) }
        guard row.kind == .configuration else { continue }
        let entry = try batch.entries(in: index...index)[0]
        configurations.append(
          ConfigurationEntry(
            index: index, configuration: try Configuration(decoding: entry.payload.span)))
      }
    }
    guard
      let slice = LogSlice(indices, runs: runs, bytes: bytes, configurations: configurations)
    else { throw FormatError(.inconsistent, "attached entries have invalid or decreasing terms") }
    return slice
  }
}

extension PacketKind {
  fileprivate var hasAttachment: Bool {
    switch self {
    case .append, .snapshot, .segment, .propose, .repairReply: true
    default: false
    }
  }
}

private struct PacketHeader {
  let checksum: UInt32
  let kind: PacketKind
  let from: NodeID
  let to: NodeID
  let term: Term
  let fieldBytes: Int
  let attachedBytes: Int

  init(_ bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    checksum = try reader.u32()
    let version = try reader.u8()
    let raw = try reader.u8()
    let reserved = try reader.u16()
    from = try reader.u64()
    to = try reader.u64()
    term = try reader.counter()
    fieldBytes = Int(try reader.u32())
    attachedBytes = Int(try reader.u32())
    guard version == Packet.version, let kind = PacketKind(rawValue: raw), reserved == 0 else {
      throw FormatError(
        .unsupported, "unsupported message header (version \(version), kind \(raw))", at: 4)
    }
    guard fieldBytes <= Packet.fieldBytesMax else {
      throw FormatError(
        .outOfRange, "message fields have \(fieldBytes) bytes (limit \(Packet.fieldBytesMax))",
        at: 32)
    }
    self.kind = kind
  }
}
