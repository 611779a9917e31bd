import DequeModule
import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import RaftLog

/// A reply with stream records, which is encoded in parts as the records are read from the log.
///
/// The reply is created on the state machine lane, and then used only on the event loop.
final class StreamedReply: @unchecked Sendable {
  /// The encoding of everything but the records.
  private let frame: Bytes
  /// The amount of `frame` that has been encoded.
  private var frameOffset = 0
  /// The remaining records, and their offsets in `frame`.
  private var lists: Deque<(offset: Int, records: RecordList)> = []
  /// The records of the next part. Each is preceded by `frame` up to its offset.
  private var part: [(offset: Int, record: RecordList.Element)] = []
  /// The streams of `part`, each with the position of its first record.
  private var sources: [(start: Int, source: RecordList.Source)] = []
  private var partBodyBytes = 0
  private let version: ProtocolVersion
  let estimatedSize: Int
  /// Whether a part has been produced, after which an error can no longer replace the reply.
  private(set) var hasStarted = false

  /// The limits of a part, which bound the time for which it occupies the event loop.
  private static let partBytes = 256 << 10
  private static let partRecordsMax = 1024
  /// The size from which a field is sent from the cached entry, instead of from a copy per client.
  fileprivate static let sharedFieldBytesMin = 1 << 20

  init(_ reply: Reply, _ version: ProtocolVersion, estimatedSize: Int) {
    var writer = ByteWriter(capacity: 64)
    var lists = lists
    reply.encode(to: &writer, version) { writer, elements in
      let records = elements as! RecordList
      if !records.isSingleRecord { writer.writeLine("*", records.count) }
      lists.append((writer.count, records))
    }
    (frame, self.lists) = (writer.finish(), lists)
    (self.version, self.estimatedSize) = (version, estimatedSize)
  }

  var isComplete: Bool { hasStarted && frameOffset == frame.count && lists.isEmpty }

  /// Selects the records of the next part, unless that has been done, and returns its approximate
  /// size.
  func preparePart() -> Int {
    while !lists.isEmpty, !isPartFull, lists[0].offset <= frameOffset + Self.partBytes {
      let offset = lists[0].offset
      var list = lists.removeFirst().records
      sources.append((part.count, list.source))
      while let record = list.next() {
        part.append((offset, record))
        partBodyBytes += Int(record.location?.size ?? 0)
        guard isPartFull else { continue }
        lists.prepend((offset, list))
        break
      }
    }
    return partBodyBytes + 64 * part.count + 64
  }

  /// The first entry that holds a record of the remaining parts.
  var firstIndex: LogIndex {
    let first = part.reduce(LogIndex.max) { min($0, $1.record.location?.index ?? .max) }
    return lists.reduce(first) { min($0, $1.records.remainingIndexMin) }
  }

  /// Looks up the records of the prepared part again, and returns whether the cleaner has moved any.
  ///
  /// This runs on the state machine lane, while the event loop waits for the part.
  func relocatePart(in keyspace: Keyspace) -> Bool {
    var (hasMoved, rest) = (false, sources[...])
    for i in part.indices {
      while rest.dropFirst().first?.start ?? .max <= i { rest.removeFirst() }
      guard let old = part[i].record.location,
        let new = keyspace.location(of: part[i].record.id, in: rest.first!.source, from: old),
        new.index > old.index
      else { continue }
      (part[i].record.location, hasMoved) = (new, true)
    }
    return hasMoved
  }

  /// Describes the failure to load or encode the prepared part. An operator may delete the records
  /// that this names, so it names only the first run of unreadable records of one stream.
  func describe(_ failure: RecordLoader.Failure) -> String {
    func isUnreadable(_ item: (offset: Int, record: RecordList.Element)) -> Bool {
      item.record.location.map { failure.entries.contains($0.index) } ?? false
    }
    let rest = part.drop { !isUnreadable($0) }
    let ids = rest.prefix { isUnreadable($0) && $0.offset == rest.first?.offset }.map(\.record.id)
    var records = ids.first.map { "record \($0)" } ?? "records"
    if ids.count > 1 { records = "records \(ids[0]) to \(ids[ids.count - 1])" }
    // Records can be deleted while a reply waits for a slow client.
    let reason =
      failure.cause.code == .trimmed
      ? "the log no longer holds them at entry \(failure.entries.lowerBound); read them again, "
        + "and if that fails too, they are lost" : failure.cause.message
    return "cannot read stream \(records): \(reason)"
  }

  private var isPartFull: Bool {
    partBodyBytes >= Self.partBytes || part.count >= Self.partRecordsMax
  }

  /// Loads the bodies of the prepared part. `completion` may run before this method returns.
  func loadPart(
    using loader: RecordLoader, isWanted: @escaping () -> Bool,
    _ completion: @escaping RecordLoader.Completion
  ) {
    let locations = part.compactMap(\.record.location)
    loader.load(locations, isWanted: isWanted, completion)
  }

  /// Encodes the prepared part in one or more pieces, given the result of `loadPart`.
  func encodePart(bodies: [Bytes]) -> Result<[Bytes], RecordLoader.Failure> {
    var writer = ByteWriter(capacity: min(preparePart(), 2 * Self.partBytes))
    var pieces: [Bytes] = []
    let records = exchange(&part, with: [])
    partBodyBytes = 0
    sources.removeAll(keepingCapacity: true)
    var nextBody = 0
    for (offset, (id, location)) in records {
      if offset > frameOffset { writeFrame(upTo: offset, to: &writer) }
      writer.writeLine("*", 2)
      writer.writeLine("$", id.milliseconds.decimalDigitCount + 1 + id.sequence.decimalDigitCount)
      writer.decimal(id.milliseconds)
      writer.u8(UInt8(ascii: "-"))
      writer.decimal(id.sequence)
      writer.writeCRLF()
      guard let location else {
        Reply.nullArray.encode(to: &writer, version)
        continue
      }
      do {
        try writer.writeFields(of: bodies[nextBody], after: &pieces)
      } catch {
        let message = "record \(id) in entry \(location.index) is malformed: \(error)"
        return .failure(.init(ReplicatedLogError(.storage, message), at: location.index))
      }
      nextBody += 1
    }
    // The other replies of a transaction can make the frame much longer than a part.
    let end = min(lists.first?.offset ?? frame.count, frameOffset + Self.partBytes)
    if end > frameOffset { writeFrame(upTo: end, to: &writer) }
    hasStarted = true
    return .success(pieces + [writer.finish()])
  }

  private func writeFrame(upTo offset: Int, to writer: inout ByteWriter) {
    let part: Bytes = frame[frameOffset..<offset]
    writer.bytes(part.span)
    frameOffset = offset
  }
}

extension ByteWriter {
  /// Writes a record's body as an array of bulk strings. At a large field, moves the output so far
  /// and the field to `pieces`.
  fileprivate mutating func writeFields(of body: Bytes, after pieces: inout [Bytes])
    throws(FormatError)
  {
    let bytes = body.span
    var (offset, count) = (0, 0)
    while offset < bytes.byteCount {
      offset = try bytes.field(at: offset).upperBound
      count += 1
    }
    writeLine("*", count)
    offset = 0
    for _ in 0..<count {
      let field = try bytes.field(at: offset)
      offset = field.upperBound
      guard field.count >= StreamedReply.sharedFieldBytesMin else {
        writeBulk(bytes.extracting(field))
        continue
      }
      writeLine("$", field.count)
      pieces += [exchange(&self, with: ByteWriter(capacity: 64)).finish(), body[field]]
      writeCRLF()
    }
  }
}

extension RawSpan {
  /// Returns the range of the length-prefixed string at `offset`.
  fileprivate func field(at offset: Int) throws(FormatError) -> Range<Int> {
    let start = offset + 4
    guard start <= byteCount,
      case let length = unsafe unsafeLoadUnaligned(fromByteOffset: offset, as: UInt32.self),
      case let end = start + Int(UInt32(littleEndian: length)), end <= byteCount
    else { throw FormatError(.truncated, "field is truncated", at: offset) }
    return start..<end
  }
}
