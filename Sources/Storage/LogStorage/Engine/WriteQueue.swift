import DequeModule
import LogBuffers
import LogFormat

/// The sequence number of a storage request. Tickets start at 1 each time the log is opened.
package typealias Ticket = UInt64

/// A queued batch that is not encoded yet, so that more entries can be added to it.
///
/// This is a class because the queue cannot store the noncopyable `BatchBuilder` directly.
final class PendingBatch {
  private var builder: BatchBuilder?
  let firstTicket: Ticket
  private(set) var lastTicket: Ticket
  let firstIndex: LogIndex
  private(set) var nextIndex: LogIndex
  /// The total uncompressed size of the payloads.
  private(set) var rawBytes: Int
  /// The segment space that the batch needs without compression, including its share of the footer.
  private(set) var segmentBytes: Int

  init(builder: consuming BatchBuilder, ticket: Ticket) {
    firstIndex = builder.firstIndex
    nextIndex = builder.nextIndex
    rawBytes = builder.rawBytes
    segmentBytes = builder.segmentBytes
    self.builder = consume builder
    firstTicket = ticket
    lastTicket = ticket
  }

  /// The size that counts toward `EngineOptions.pendingBytesMax`.
  var pendingBytes: Int { rawBytes + Int(nextIndex - firstIndex) * Layout.tableRow }

  /// Adds an entry if it fits, and returns whether it was added.
  func append(
    _ payload: RawSpan, kind: EntryKind, term: Term, time: LogTime, ticket: Ticket, limit: Int
  ) -> Bool {
    guard var open = builder.take() else { return false }
    let fits = open.fits(payload: payload.byteCount, term: term, time: time, limit: limit)
    if fits {
      open.append(payload, kind: kind, term: term, time: time)
      lastTicket = ticket
      nextIndex = open.nextIndex
      rawBytes = open.rawBytes
      segmentBytes = open.segmentBytes
    }
    builder = consume open
    return fits
  }

  /// Encodes the batch. No entries can be added afterward.
  func finish(_ compression: Compression) -> FramedBatch {
    guard let open = builder.take() else { preconditionFailure("a batch was finished twice") }
    return open.finish(compression)
  }
}

/// A batch that arrives already encoded. Only its entries from `first` onward are appended.
struct EncodedBatch {
  let batch: Batch
  let first: LogIndex
  /// The terms of the appended entries.
  let termRuns: TermRuns

  /// - Throws: `FormatError` if the batch's entry table is inconsistent with its header.
  init(_ batch: Batch, from first: LogIndex) throws(FormatError) {
    self.batch = batch
    self.first = first
    termRuns = try batch.termRuns(from: first)
  }

  var last: LogIndex { batch.header.lastIndex }
  /// The size that counts toward `EngineOptions.pendingBytesMax`.
  var pendingBytes: Int { batch.bytes.count }
  /// The segment space that the batch needs, including its share of the footer.
  var segmentBytes: Int {
    Layout.roundUpToPage(Layout.frameHeader + batch.bytes.count)
      + Layout.roundUpToPage(max(0, termRuns.count - 2) * SegmentFooter.termRunBytes)
  }

  /// Returns the batch in a buffer that has leading space for the frame header.
  func framed() -> FramedBatch { FramedBatch(adopting: batch, termRuns) }
}

/// A request that is queued for the writer lane.
enum PendingWrite {
  case batch(PendingBatch)
  indirect case encoded(EncodedBatch, Ticket)
  /// `isReplacement` says that the next batch belongs to the same request.
  indirect case truncate(after: LogIndex, isReplacement: Bool, Ticket)
  indirect case hardState(HardStateStore.Contents, Ticket)
  case compact(through: LogIndex, Ticket)
  /// Makes the log start after the last entry of a snapshot.
  indirect case reset(after: LogIndex, term: Term, Ticket)
  /// Appends a segment received from another node.
  indirect case adopt(VerifiedSegment, Ticket)
  case sync(Ticket)
  case close(Ticket)

  var tickets: ClosedRange<Ticket> {
    switch self {
    case .batch(let batch): batch.firstTicket...batch.lastTicket
    case .truncate(_, _, let ticket), .encoded(_, let ticket), .hardState(_, let ticket),
      .compact(_, let ticket), .reset(_, _, let ticket), .adopt(_, let ticket),
      .sync(let ticket), .close(let ticket):
      ticket...ticket
    }
  }

  /// Whether the request needs new disk space, and therefore fails when the disk is full.
  var needsSpace: Bool {
    switch self {
    case .batch, .encoded, .truncate, .reset, .adopt: true
    case .hardState, .compact, .sync, .close: false
    }
  }

  /// The segment space that the request's batch needs, or `nil` if it has no batch.
  var batchBytes: Int? {
    switch self {
    case .batch(let batch): batch.segmentBytes
    case .encoded(let batch, _): batch.segmentBytes
    default: nil
    }
  }

  /// The size that counts toward `EngineOptions.pendingBytesMax`.
  fileprivate var pendingBytes: Int {
    switch self {
    case .batch(let batch): batch.pendingBytes
    case .encoded(let batch, _): batch.pendingBytes
    default: 0
    }
  }
}

/// The FIFO queue of requests for the writer lane.
///
/// Consecutive appends share a batch until it is full. Any other request ends the batch, so
/// batching never reorders requests.
struct WriteQueue {
  private var items = Deque<PendingWrite>()
  /// The total size of the queued batches. For a batch that is not encoded yet, the size is that of
  /// its uncompressed payloads plus one entry table row per entry.
  private(set) var pendingBytes = 0
  /// While a multi-entry append is being queued, the total size of its remaining payloads.
  private var expectedBytes = 0

  var isEmpty: Bool { items.isEmpty }
  var first: PendingWrite? { items.first }
  var second: PendingWrite? { items.count > 1 ? items[1] : nil }

  /// The highest index that any queued compaction will remove, or `nil` if none is queued.
  var compactsThrough: LogIndex? {
    items.compactMap { if case .compact(let index, _) = $0 { index } else { nil } }.max()
  }

  mutating func append(_ item: PendingWrite) {
    pendingBytes += item.pendingBytes
    items.append(item)
  }

  /// Announces the total size of upcoming payloads, so that new batches reserve enough capacity.
  mutating func expect(bytes: Int) { expectedBytes = bytes }

  /// Adds an entry to the batch at the end of the queue. Starts a new batch if the queue does not
  /// end with a batch that can accept the entry.
  mutating func append(
    _ payload: RawSpan, kind: EntryKind, term: Term, time: LogTime, index: LogIndex, group: UID,
    ticket: Ticket,
    limit: Int
  ) {
    pendingBytes += payload.byteCount + Layout.tableRow
    defer { expectedBytes = max(0, expectedBytes - payload.byteCount) }
    if case .batch(let batch)? = items.last, batch.nextIndex == index,
      batch.append(payload, kind: kind, term: term, time: time, ticket: ticket, limit: limit)
    {
      return
    }
    var builder = BatchBuilder(
      group: group, firstIndex: index,
      capacity: Self.capacity(for: max(payload.byteCount, min(expectedBytes, limit))))
    builder.append(payload, kind: kind, term: term, time: time)
    items.append(.batch(PendingBatch(builder: builder, ticket: ticket)))
  }

  /// Estimates the buffer size that a batch needs for `payloadBytes` of payloads and their
  /// metadata. The estimate can be too low for a batch of many tiny entries.
  private static func capacity(for payloadBytes: Int) -> Int {
    Layout.roundUpToPage(
      Layout.frameHeader + Layout.bodyHeader + Layout.tableRow + payloadBytes + payloadBytes / 64)
  }

  mutating func removeFirst() -> PendingWrite {
    let item = items.removeFirst()
    pendingBytes -= item.pendingBytes
    return item
  }

  /// Removes the requests that need disk space and returns their tickets.
  mutating func removeAllNeedingSpace() -> [ClosedRange<Ticket>] {
    let failed = items.filter(\.needsSpace).map(\.tickets)
    items.removeAll(where: \.needsSpace)
    pendingBytes = 0
    return failed
  }

  /// Removes all requests and returns their tickets.
  mutating func removeAll() -> [ClosedRange<Ticket>] {
    let failed = items.map(\.tickets)
    items = []
    pendingBytes = 0
    return failed
  }
}
