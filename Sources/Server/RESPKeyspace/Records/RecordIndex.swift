internal import DequeModule
import LogFormat

/// Maps the IDs of a stream's records to their locations in the log.
///
/// A seek is a binary search over the chunks, followed by a scan of one chunk. Copies of the index
/// share the chunks' encoded records.
struct RecordIndex: Sendable {
  private(set) var chunks = Deque<RecordChunk>()
  private(set) var count = 0
  /// The total size of the records' bodies.
  private(set) var bodyBytes = 0
  private(set) var memoryBytes = 0

  var first: StreamRecord? { chunks.first?.first }
  var last: StreamRecord? { chunks.last?.last }

  /// Returns the position of the first chunk that contains `id` or a later ID, or `chunks.count`.
  func firstChunk(from id: StreamID) -> Int { chunks.lowerBound { $0.last.id < id } }

  /// The place in a chunk at which a lookup has ended. It is valid until the index changes.
  struct Cursor {
    /// The IDs that can be found by decoding more of the chunk.
    fileprivate var range: ClosedRange<StreamID>?
    fileprivate var record: StreamRecord?
    fileprivate var rest: RecordChunk.Records?
    /// The number of records that the lookups have decoded.
    fileprivate(set) var decodedCount = 0
  }

  /// Looks up a record. Lookups of ascending IDs with the same cursor decode each chunk only once.
  func location(of id: StreamID, _ cursor: inout Cursor) -> RecordLocation? {
    if cursor.range?.contains(id) != true {
      let i = firstChunk(from: id)
      guard i < chunks.count else { return nil }
      (cursor.range, cursor.record, cursor.rest) = (id...chunks[i].last.id, nil, chunks[i].records)
    }
    cursor.range = id...cursor.range!.upperBound
    while cursor.record.map({ $0.id < id }) ?? true {
      cursor.record = cursor.rest!.next()!
      cursor.decodedCount += 1
    }
    return cursor.record!.id == id ? cursor.record!.location : nil
  }

  /// Returns the number of records after `id`, or `limit` if there are more.
  func count(after id: StreamID, limit: Int = .max) -> Int {
    var total = 0
    for chunk in chunks[firstChunk(from: id)...] {
      total += chunk.first.id > id ? chunk.count : chunk.records.count { $0.id > id }
      if total >= limit { return limit }
    }
    return total
  }

  mutating func append(_ record: StreamRecord) {
    guard chunks.last?.count ?? .max < RecordChunk.countMax else {
      return append(RecordChunk(record))
    }
    modifyChunk(at: chunks.count - 1) { $0.append(record) }
  }

  mutating func append(_ chunk: RecordChunk) {
    precondition(chunk.first.id > last?.id ?? .min, "stream IDs must increase")
    if !chunks.isEmpty { chunks[chunks.count - 1].releaseSpareCapacity() }
    chunks.append(chunk)
    add(totals(of: chunk), sign: 1)
  }

  /// Removes the oldest record, which must not be the only one in its chunk.
  mutating func removeFirst() { modifyChunk(at: 0) { $0.removeFirst() } }

  /// Decodes the first chunk that contains `id` or a later ID, and replaces its records with the
  /// result of `body`, which may remove records and change their locations.
  ///
  /// - Returns: `false` if there is no such chunk.
  @discardableResult
  mutating func rewriteChunk(from id: StreamID, _ body: (inout [StreamRecord]) -> Void) -> Bool {
    let i = firstChunk(from: id)
    guard i < chunks.count else { return false }
    var records = Array(chunks[i].records)
    body(&records)
    if let chunk = RecordChunk(records) {
      modifyChunk(at: i) { $0 = chunk }
    } else {
      removeChunk(at: i)
    }
    return true
  }

  mutating func removeChunk(at position: Int) {
    add(totals(of: chunks.remove(at: position)), sign: -1)
    // A deque never shrinks by itself. Copying at each power of two amortizes the cost.
    if chunks.count.nonzeroBitCount <= 1, peakChunkCount > 4 * chunks.count + 16 {
      (chunks, peakChunkCount) = (Deque(Array(chunks)), chunks.count)
    }
  }

  /// The highest number of chunks since the deque was last reallocated.
  private var peakChunkCount = 0

  private mutating func modifyChunk(at position: Int, _ body: (inout RecordChunk) -> Void) {
    add(totals(of: chunks[position]), sign: -1)
    body(&chunks[position])
    add(totals(of: chunks[position]), sign: 1)
  }

  private func totals(of chunk: RecordChunk) -> (count: Int, body: Int, memory: Int) {
    (chunk.count, chunk.bodyBytes, chunk.memoryBytes)
  }

  private mutating func add(_ totals: (count: Int, body: Int, memory: Int), sign: Int) {
    count += sign * totals.count
    bodyBytes += sign * totals.body
    memoryBytes += sign * totals.memory
    peakChunkCount = max(peakChunkCount, chunks.count)
  }
}
