import RESPCodec
import RESPKeyspace
import Synchronization

/// A client blocked in `XREAD BLOCK`. The wait can be canceled from any thread.
final class BlockedReader: Sendable {
  private let isGone = Atomic(false)
  /// Called at most once, on the state machine lane.
  private let tell: @Sendable (Reply) -> Void

  init(_ completion: @escaping @Sendable (Reply) -> Void) { self.tell = completion }

  var isWaiting: Bool { !isGone.load(ordering: .relaxed) }
  func leave() { isGone.store(true, ordering: .relaxed) }
  fileprivate func answer(_ reply: Reply) { tell(reply) }
}

/// Tracks the clients that are waiting for stream entries.
///
/// Readers of the same stream are woken in arrival order, each at most once. Use this class only on
/// the state machine lane.
final class BlockedReaders {
  private typealias Number = UInt64

  private var waiting: [Number: (read: StreamRead, reader: BlockedReader)] = [:]
  /// The readers of each stream, in arrival order. May include finished and canceled readers.
  private var numbers: [[UInt8]: [Number]] = [:]
  private var last: Number = 0
  /// The total number of IDs in `readerIDsByKey`.
  private var listed = 0
  /// Stale readers are removed when `registrationCount` exceeds this value.
  private var listedMax = 64

  var isEmpty: Bool { waiting.isEmpty }

  /// Completes `reader` now if the read returns entries or an error, and otherwise blocks it.
  func add(_ reader: BlockedReader, _ read: StreamRead, in keyspace: Keyspace) {
    let reply = keyspace.answer(.read(read))
    guard reply == .nullArray else { return reader.answer(reply) }
    last += 1
    // Resolve `$` now. Otherwise every retry would skip the entries that were just added.
    waiting[last] = (keyspace.pinned(read), reader)
    let keys = Set(read.sources.map(\.key))
    for key in keys { numbers[key, default: []].append(last) }
    listed += keys.count
    if listed > listedMax { tidy() }
  }

  /// Retries the reads that are blocked on `streams`, which may have new entries.
  func look(at streams: [[UInt8]], in keyspace: Keyspace) {
    for stream in streams { look(at: numbers[stream] ?? [], in: keyspace) }
  }

  /// Retries all blocked reads after a snapshot has replaced the keyspace.
  func lookAtAll(in keyspace: Keyspace) { look(at: waiting.keys.sorted(), in: keyspace) }

  private func look(at ids: [Number], in keyspace: Keyspace) {
    for id in ids {
      guard let (read, reader) = waiting[id] else { continue }
      guard reader.isWaiting else {
        waiting[id] = nil
        continue
      }
      let reply = keyspace.answer(.read(read))
      // Keep waiting after a `WRONGTYPE` error, because the key may hold a stream again later.
      switch reply {
      case .nullArray, .error: continue
      default:
        waiting[id] = nil
        reader.answer(reply)
      }
    }
  }

  /// Removes finished and canceled readers. The threshold grows with the number of remaining
  /// readers, which amortizes the cost.
  private func tidy() {
    waiting = waiting.filter { $0.value.reader.isWaiting }
    numbers = numbers.compactMapValues { ids in
      let active = ids.filter { waiting[$0] != nil }
      return active.isEmpty ? nil : active
    }
    listed = numbers.values.reduce(0) { $0 + $1.count }
    listedMax = max(64, 2 * listed)
  }
}
