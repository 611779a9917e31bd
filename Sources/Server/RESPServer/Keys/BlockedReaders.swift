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

  private var waiting: [ReaderID: (read: StreamRead, reader: BlockedReader)] = [:]
  /// The readers of each stream, in arrival order. May include finished and canceled readers.
  private var readerIDsByKey: [[UInt8]: [ReaderID]] = [:]
  private var lastID: ReaderID = 0
  /// The total number of IDs in `readerIDsByKey`.
  private var registrationCount = 0
  /// Finished and canceled readers are removed when `registrationCount` exceeds this value.
  private var pruneThreshold = 64

  var isEmpty: Bool { waiting.isEmpty }

  /// Completes `reader` now if the read returns entries or an error. Otherwise registers `reader`
  /// to wait for new entries.
  func add(_ reader: BlockedReader, _ read: StreamRead, in keyspace: Keyspace) {
    let reply = keyspace.execute(.streamRead(read))
    guard reply == .nullArray else { return reader.complete(reply) }
    lastID += 1
    // Replace `$` with the stream's current last ID. If each retry evaluated `$` again, it would
    // skip the entries that were added while the reader waited.
    waiting[lastID] = (keyspace.resolvePositions(read), reader)
    let keys = Set(read.sources.map(\.key))
    for key in keys { readerIDsByKey[key, default: []].append(lastID) }
    registrationCount += keys.count
    if registrationCount > pruneThreshold { pruneStaleReaders() }
  }

  /// Retries the reads that are blocked on `streams`, which may have new entries.
  func retryReads(for streams: [[UInt8]], in keyspace: Keyspace) {
    for stream in streams { retryReads(for: readerIDsByKey[stream] ?? [], in: keyspace) }
  }

  /// Retries all blocked reads after a snapshot has replaced the keyspace.
  func retryAllReads(in keyspace: Keyspace) { retryReads(for: waiting.keys.sorted(), in: keyspace) }

  private func retryReads(for ids: [ReaderID], in keyspace: Keyspace) {
    for id in ids {
      guard let (read, reader) = waiting[id] else { continue }
      guard reader.isWaiting else {
        waiting[id] = nil
        continue
      }
      let reply = keyspace.execute(.streamRead(read))
      // Keep waiting after a `WRONGTYPE` error, because the key may hold a stream again later.
      switch reply {
      case .nullArray, .error: continue
      default:
        waiting[id] = nil
        reader.complete(reply)
      }
    }
  }

  /// Removes finished and canceled readers. The threshold grows with the number of remaining
  /// readers, which amortizes the cost.
  private func pruneStaleReaders() {
    waiting = waiting.filter { $0.value.reader.isWaiting }
    readerIDsByKey = readerIDsByKey.compactMapValues { ids in
      let active = ids.filter { waiting[$0] != nil }
      return active.isEmpty ? nil : active
    }
    registrationCount = readerIDsByKey.values.reduce(0) { $0 + $1.count }
    pruneThreshold = max(64, 2 * registrationCount)
  }
}
