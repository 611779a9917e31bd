internal import DequeModule
package import LogFormat
import RESPCodec

/// The records of a reply, whose bodies the server reads from the log as it sends them.
///
/// A long range shares the chunks of the stream's index, so it takes about a byte per record.
package struct RecordList: DeferredElements, IteratorProtocol {
  /// A record to send. The location is `nil` if the record has been deleted.
  package typealias Element = (id: StreamID, location: RecordLocation?)

  /// The key and the serial number of a stream.
  package typealias Source = (key: [UInt8], serial: UInt64)

  package let source: Source
  /// The number of records at creation.
  package private(set) var count = 0
  /// The total size of the bodies at creation.
  private(set) var bodyBytes = 0
  /// No record is in an earlier entry.
  package private(set) var indexMin = LogIndex.max
  /// Whether the reply is the only record, instead of an array of records.
  package var isSingleRecord = false

  // The remaining records are those of `head`, `chunks` and `tail`, in that order.
  private var head: ArraySlice<Element> = []
  private var chunks: ArraySlice<RecordChunk> = []
  private var tail: [Element] = []
  private var isReversed = false

  init(_ elements: [Element], of stream: RecordStream) {
    self.init(elements, source: (stream.key, stream.serial))
  }

  init(_ elements: [Element], source: (key: [UInt8], serial: UInt64)) {
    (self.source, head) = (source, elements[...])
    for element in elements { include(element.location) }
  }

  /// Selects up to `limit` records in `range`, and stops after the record with which their bodies
  /// reach `bytesMax`.
  init(
    _ stream: RecordStream, in range: ClosedRange<StreamID>, limit: Int = .max,
    bytesMax: Int = .max, isReversed: Bool = false
  ) {
    self.init([], of: stream)
    self.isReversed = isReversed
    let all = stream.records.chunks
    var i = stream.records.firstChunk(from: isReversed ? range.upperBound : range.lowerBound)
    if isReversed { i = min(i, all.count - 1) }
    while all.indices.contains(i), count < limit, bodyBytes < bytesMax {
      let chunk = all[i]
      i += isReversed ? -1 : 1
      if isReversed ? chunk.last.id < range.lowerBound : chunk.first.id > range.upperBound { break }
      // Trimming does not raise the `indexMin` of the first chunk, which would keep old entries pinned.
      if tail.isEmpty, chunk.first.id != all[0].first.id, range.contains(chunk.first.id),
        range.contains(chunk.last.id),
        chunk.count <= limit - count, chunk.bodyBytes <= bytesMax - bodyBytes
      {
        chunks.append(chunk)
        (count, bodyBytes) = (count + chunk.count, bodyBytes + chunk.bodyBytes)
        indexMin = min(indexMin, max(chunk.indexMin, 1))
      } else if isReversed {
        add(chunk.records.reversed(), in: range, limit, bytesMax)
      } else {
        add(chunk.records, in: range, limit, bytesMax)
      }
    }
  }

  private mutating func add(
    _ records: some Sequence<StreamRecord>, in range: ClosedRange<StreamID>, _ limit: Int,
    _ bytesMax: Int
  ) {
    var elements: [Element] = []
    elements.reserveCapacity(min(limit - count, RecordChunk.countMax))
    for record in records where range.contains(record.id) {
      guard count < limit, bodyBytes < bytesMax else { break }
      elements.append((record.id, record.location))
      include(record.location)
    }
    if chunks.isEmpty { head += elements } else { tail += elements }
  }

  private mutating func include(_ location: RecordLocation?) {
    count += 1
    guard let location else { return }
    bodyBytes += Int(location.size)
    indexMin = min(indexMin, max(location.index, 1))
  }

  package mutating func next() -> Element? {
    if let element = head.popFirst() { return element }
    if let chunk = chunks.popFirst() {
      head = chunk.records.map { ($0.id, $0.location) }[...]
      if isReversed { head.reverse() }
    } else {
      head = exchange(&tail, with: [])[...]
    }
    return head.popFirst()
  }

  /// Like `indexMin`, for the records that remain. This visits all chunks.
  package var remainingIndexMin: LogIndex {
    let first = (head + tail).reduce(LogIndex.max) { min($0, $1.location?.index ?? .max) }
    return max(chunks.reduce(first) { min($0, $1.indexMin) }, indexMin)
  }

  /// The memory of the list, without the bodies.
  package var estimatedSize: Int { 128 + 40 * (head.count + tail.count) + 112 * chunks.count }

  var reply: Reply { count == 0 ? .array([]) : .deferred(DeferredReply(self)) }
}

extension Keyspace {
  /// Returns the current location of a record that was at `old`, or `nil` if it has been deleted or
  /// its ID may have been reused.
  package func location(of id: StreamID, in source: RecordList.Source, from old: RecordLocation)
    -> RecordLocation?
  {
    guard case .stream(let stream)? = storedItem(source.key)?.value, stream.serial == source.serial,
      stream.rewindIndex < old.index
    else { return nil }
    var cursor = RecordIndex.Cursor()
    return stream.records.location(of: id, &cursor)
  }
}

/// A `RecordList` as a session caches it. It has IDs instead of locations, because cleaning moves
/// records, and trimming deletes them.
struct RecordReferences: DeferredElements {
  let source: (key: [UInt8], serial: UInt64)
  let isSingleRecord: Bool
  let ids: [StreamID]
  let estimatedSize: Int

  init(source: (key: [UInt8], serial: UInt64), isSingleRecord: Bool, ids: [StreamID]) {
    (self.source, self.isSingleRecord, self.ids) = (source, isSingleRecord, ids)
    estimatedSize = 64 + source.key.count + 16 * ids.count
  }

  init(_ list: RecordList) {
    let ids = IteratorSequence(list).map(\.id)
    self.init(source: list.source, isSingleRecord: list.isSingleRecord, ids: ids)
  }

  /// Returns the records at their current locations.
  func resolve(in keyspace: Keyspace) -> RecordList {
    let stream = try? keyspace.stream(source.key)
    let index = stream?.serial == source.serial ? stream?.records : nil
    var cursor = RecordIndex.Cursor()
    // The cursor is fast only for ascending IDs.
    var elements: [RecordList.Element] = ids.map { ($0, nil) }
    for i in ids.indices.sorted(by: { ids[$0] < ids[$1] }) {
      elements[i].location = index?.location(of: ids[i], &cursor)
    }
    var list = RecordList(elements, source: source)
    list.isSingleRecord = isSingleRecord
    return list
  }
}
