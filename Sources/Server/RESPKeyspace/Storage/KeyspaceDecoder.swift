internal import DequeModule
import LogBuffers
package import LogFormat
import RESPCodec

/// Builds a keyspace from the records of a snapshot. `SnapshotRecordKind` describes the format.
///
/// The decoder treats its input as untrusted. It allocates memory only for data that is present,
/// and rejects a state that violates the keyspace's invariants.
package struct KeyspaceDecoder {
  private var keyspace: Keyspace
  private let keepsStrings: Bool
  /// The number of strings that were decoded.
  package private(set) var stringCount = 0
  private(set) var hasHeader = false

  // The key, stream, group and consumer to which the next elements belong.
  private var current: (key: [UInt8], item: Keyspace.Item)?
  private var stream: RecordStream?
  private var group: (name: MemberName, state: ConsumerGroup)?
  private var consumer: MemberName?

  /// Creates a decoder that fills `keyspace`, which must be empty. If `keepsStrings` is `false`, it
  /// only counts the strings.
  package init(into keyspace: Keyspace = Keyspace(), keepsStrings: Bool = true) {
    (self.keyspace, self.keepsStrings) = (keyspace, keepsStrings)
  }

  package mutating func add(_ record: RawSpan) throws(FormatError) {
    var reader = ByteReader(record)
    let kind = try reader.u8()
    switch SnapshotRecordKind(rawValue: kind) {
    case .elements: while reader.remaining > 0 { try addElement(&reader) }
    case .stringPart:
      let (key, part) = (try reader.byteString(), try reader.byteString())
      try require(
        reader.remaining == 0 && current?.key == key && stream == nil,
        "continuation of a missing string")
      if keepsStrings { current?.item.value.append(part) }
    case .sessions:
      try keyspace.sessions.load(record.extracting(1...)) { (bytes) throws(FormatError) in
        var reader = ByteReader(bytes)
        return try reader.cachedReply()
      }
    case nil: throw FormatError(.unsupported, "unsupported keyspace version \(kind)")
    }
  }

  /// Returns the keyspace after the last record.
  package mutating func finish() throws(FormatError) -> Keyspace {
    finishKey()
    try require(keyspace.logUsage.extents.allSatisfy { $0.liveBytes > 0 }, "extent without records")
    keyspace.logUsage.summarize()
    return keyspace
  }

  private func require(_ condition: Bool, _ problem: String) throws(FormatError) {
    if !condition { throw FormatError(.inconsistent, "invalid keyspace snapshot: \(problem)") }
  }

  // MARK: Elements

  private mutating func addElement(_ reader: inout ByteReader) throws(FormatError) {
    let tag = try reader.u8()
    switch SnapshotElement(rawValue: tag) {
    case .header: try readHeader(&reader)
    case .sweep:
      keyspace.sweep = Sweep(serial: try reader.counter())
      for _ in 0..<(try reader.u32()) {
        let setback = (try reader.time(), try reader.counter())
        keyspace.sweep?.setbacks.append(setback)
      }
    case .extent:
      let index = try reader.counter()
      try require(
        current == nil && index > keyspace.logUsage.extents.last?.firstIndex ?? 0
          && index <= keyspace.appliedIndex, "extent out of order")
      keyspace.logUsage.appendExtent(at: index)
    case .string, .appendedString:
      try readKey(&reader)
      current?.item.isAppended = tag == SnapshotElement.appendedString.rawValue
      let text = try reader.byteString()
      current?.item.value = .string(text)
    case .stream:
      try readKey(&reader)
      var stream = RecordStream(key: current!.key, serial: current!.item.serial)
      (stream.lastID, stream.maxDeletedID) = (try reader.streamID(), try reader.streamID())
      (stream.addedCount, stream.trimDeadline) = (try reader.integer(), try reader.time())
      let flags = try reader.u8()
      if flags & 1 != 0 { stream.retention = try readRetention(&reader) }
      if flags & 2 != 0 { stream.ageMark = (try reader.streamID(), try reader.time()) }
      if flags & 4 != 0 { stream.rewindIndex = try reader.counter() }
      self.stream = stream
    case .chunk:
      let first = StreamRecord(
        id: try reader.streamID(),
        location: RecordLocation(
          index: try reader.u64(), offset: try reader.u32(), size: try reader.u32()))
      let decoded = RecordChunk.Records(first: first, encoded: try reader.byteString())
      let records = Array(decoded.prefix(RecordChunk.countMax + 1))
      try require(records.count <= RecordChunk.countMax, "chunk is too long")
      try admit(records)
      stream?.records.append(RecordChunk(records)!)
    case .group:
      finishGroup()
      let (name, lastID) = (MemberName(try reader.byteString()), try reader.streamID())
      let readCount: Int64? = try reader.u8() != 0 ? try reader.integer() : nil
      try require(stream != nil && stream?.groups[name] == nil, "misplaced group")
      group = (name, ConsumerGroup(lastID: lastID, readCount: readCount))
    case .consumer:
      let (name, time) = (MemberName(try reader.byteString()), try reader.time())
      consumer = group?.state.touchConsumer(name, at: time)
      try require(consumer != nil, "misplaced consumer")
    case .delivery:
      let (id, time, count) = (
        try reader.streamID(), try reader.time(), try reader.integer(Int64.self)
      )
      try require(consumer != nil, "misplaced delivery")
      group?.state.deliver(id, .init(consumer: consumer!, time: time, count: count))
    case nil: throw FormatError(.unsupported, "unknown snapshot element \(tag)", at: reader.offset)
    }
  }

  private mutating func readHeader(_ reader: inout ByteReader) throws(FormatError) {
    try require(current == nil && keyspace.logUsage.extents.isEmpty, "misplaced header")
    hasHeader = true
    keyspace.appliedIndex = try reader.counter()
    (keyspace.clock, keyspace.lastSerial) = (try reader.time(), try reader.counter())
    keyspace.logUsage.tailBytes = min(
      Int(clamping: try reader.u64()), keyspace.logUsage.extentBytes)
    keyspace.defaultRetention = try readRetention(&reader)
    keyspace.deletions.flushVersion = try reader.counter()
    let count = try reader.u32()
    if count > 0 {
      keyspace.deletions.slots = Array(repeating: 0, count: DeletionHistory.slotCount)
    }
    for _ in 0..<count {
      let slot = Int(try reader.u32())
      try require(slot < DeletionHistory.slotCount, "deletion slot out of range")
      keyspace.deletions.slots[slot] = try reader.counter()
    }
  }

  private func readRetention(_ reader: inout ByteReader) throws(FormatError) -> StreamRetention {
    var policy = StreamRetention()
    if try reader.u8() != 0 { policy.lengthMax = try reader.integer() }
    if try reader.u8() != 0 { policy.secondsMax = try reader.integer() }
    if try reader.u8() != 0 { policy.bytesMax = try reader.integer() }
    if try reader.u8() != 0 { policy.idMin = try reader.streamID() }
    try require(
      (1...StreamRetention.secondsLimit).contains(policy.secondsMax ?? 1), "age limit out of range")
    return policy
  }

  private mutating func readKey(_ reader: inout ByteReader) throws(FormatError) {
    let (key, serial) = (try reader.byteString(), try reader.counter())
    let (version, deadline) = (try reader.counter(), try reader.time())
    let previous = current?.item.serial ?? 0
    finishKey()
    try require(serial > previous && keyspace.storedItem(key) == nil, "duplicate key")
    current = (key, .init(value: .string([]), serial: serial, version: version, deadline: deadline))
  }

  /// Validates records for the current stream, and adds them to the log's usage.
  private mutating func admit(_ records: [StreamRecord]) throws(FormatError) {
    try require(stream != nil, "misplaced records")
    var (previous, isValid) = (stream!.records.last?.id ?? .min, true)
    for record in records {
      isValid =
        isValid && record.id > previous && record.location.index <= keyspace.appliedIndex
        && keyspace.logUsage.restore(record.location, key: current!.key)
      previous = record.id
    }
    try require(isValid && previous <= stream!.lastID, "stream ID or location out of order")
  }

  private mutating func finishGroup() {
    consumer = nil
    guard var group = group.take() else { return }
    group.state.hasChanged = false
    stream?.setGroup(group.state, named: group.name)
  }

  private mutating func finishKey() {
    finishGroup()
    guard case (let key, var item)? = current.take() else { return }
    if let stream = stream.take() {
      item.value = .stream(stream)
    } else {
      stringCount += 1
      guard keepsStrings else { return }
    }
    keyspace.insert(item, key: key)
  }
}

extension ByteReader {
  /// Reads a time in milliseconds since the Unix epoch.
  @_lifetime(self: copy self)
  fileprivate mutating func time() throws(FormatError) -> Int64 {
    let time: Int64 = try integer()
    guard time >= 0 else { throw FormatError(.inconsistent, "negative time", at: offset - 8) }
    return time
  }
}
