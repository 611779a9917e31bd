import RESPCodec
import RESPKeyspace
import Synchronization

/// A client blocked in `XREAD BLOCK`. The wait can be canceled from any thread.
final class BlockedReader: Sendable {
  private let isCanceled = Atomic(false)
  /// Called at most once, on the state machine lane.
  private let completion: @Sendable (Reply) -> Void

  init(_ completion: @escaping @Sendable (Reply) -> Void) { self.completion = completion }

  var isWaiting: Bool { !isCanceled.load(ordering: .relaxed) }
  func cancel() { isCanceled.store(true, ordering: .relaxed) }
  fileprivate func complete(_ reply: Reply) { completion(reply) }
}

/// Tracks the clients that are waiting for stream entries.
///
/// Readers of the same stream are woken in arrival order, each at most once. Use this class only on
/// the state machine lane.
final class BlockedReaders {
  private typealias ReaderID = UInt64
  /// A reader that waits for an entry with an ID greater than `position`.
  private typealias Registration = (id: ReaderID, position: StreamID)

  private var waiting: [ReaderID: (read: StreamRead, reader: BlockedReader)] = [:]
  /// The readers of each stream, in arrival order. May include finished and canceled readers.
  private var registrations: [[UInt8]: [Registration]] = [:]
  private var lastID: ReaderID = 0
  /// The memory of the active readers at the last pruning, and of all readers added since then.
  private var memoryBytes = 0
  /// Finished and canceled readers are removed when `memoryBytes` exceeds this value.
  private var pruneThreshold = 0

  var isEmpty: Bool { waiting.isEmpty }

  /// Completes `reader` now if the read returns entries or an error. Otherwise registers `reader`
  /// to wait for new entries.
  func add(_ reader: BlockedReader, _ read: StreamRead, in keyspace: Keyspace) {
    let reply = keyspace.execute(.streamRead(read))
    guard reply == .nullArray else { return reader.complete(reply) }
    lastID += 1
    // Replace `$` with the stream's current last ID. If each retry evaluated `$` again, it would
    // skip the entries that were added while the reader waited.
    let resolved = keyspace.resolvePositions(read)
    waiting[lastID] = (resolved, reader)
    let positions = Dictionary(resolved.sources.map { ($0.key, $0.lastSeenID) }) { min($0, $1) }
    for (key, position) in positions { registrations[key, default: []].append((lastID, position)) }
    memoryBytes += resolved.memoryBytes
    if memoryBytes > pruneThreshold { pruneStaleReaders() }
  }

  /// Retries the reads that are blocked on `streams`, which may have new entries.
  ///
  /// A reader that stays blocked costs one comparison, however many streams it names.
  func retryReads(for streams: [[UInt8]], in keyspace: Keyspace) {
    for stream in streams {
      guard let readers = registrations[stream], let newest = keyspace.newestID(in: stream) else {
        continue
      }
      for reader in readers where reader.position < newest { retryRead(reader.id, in: keyspace) }
      let remaining = readers.filter { $0.position >= newest }
      registrations[stream] = remaining.isEmpty ? nil : remaining
    }
  }

  /// Retries all blocked reads after a snapshot has replaced the keyspace.
  func retryAllReads(in keyspace: Keyspace) {
    for id in waiting.keys.sorted() { retryRead(id, in: keyspace) }
  }

  private func retryRead(_ id: ReaderID, in keyspace: Keyspace) {
    guard let (original, reader) = waiting[id] else { return }
    // Read only the streams with new entries. A key that now holds a string is not an error,
    // because it may hold a stream again later.
    var read = original
    read.sources.removeAll { keyspace.newestID(in: $0.key) ?? .min <= $0.lastSeenID }
    guard !read.sources.isEmpty else { return }
    waiting[id] = nil
    if reader.isWaiting { reader.complete(keyspace.execute(.streamRead(read))) }
  }

  /// Removes finished and canceled readers. The threshold grows with the remaining readers, which
  /// amortizes the cost.
  private func pruneStaleReaders() {
    waiting = waiting.filter { $0.value.reader.isWaiting }
    registrations = registrations.compactMapValues { readers in
      let active = readers.filter { waiting[$0.id] != nil }
      return active.isEmpty ? nil : active
    }
    memoryBytes = waiting.values.reduce(0) { $0 + $1.read.memoryBytes }
    pruneThreshold = max(16 << 10, 2 * memoryBytes)
  }
}

extension StreamRead {
  /// The memory that `BlockedReaders` uses for the read.
  var memoryBytes: Int { sources.reduce(0) { $0 + $1.key.count + 256 } }
}

extension StreamRead.Source {
  /// The ID after which to read. The position must have been resolved.
  fileprivate var lastSeenID: StreamID { if case .after(let id) = position { id } else { .max } }
}
