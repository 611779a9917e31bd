import DequeModule
import RESPCodec
import RESPKeyspace
import Synchronization

/// A client blocked in `XREAD` or `XREADGROUP`. The wait can be canceled from any thread.
final class BlockedReader: Sendable {
  enum Event {
    case reply(Reply)
    /// The consumer's group has records for it, so it should propose its `XREADGROUP`. Afterwards
    /// it must call `cancel` and `BlockedReaders.wake`, to pass on the records that it did not get.
    case recordsAvailable
  }

  private let isCanceled = Atomic(false)
  /// Called at most once, on the state machine lane.
  fileprivate let notify: @Sendable (Event) -> Void

  init(_ notify: @escaping @Sendable (Event) -> Void) { self.notify = notify }

  var isWaiting: Bool { !isCanceled.load(ordering: .relaxed) }
  func cancel() { isCanceled.store(true, ordering: .relaxed) }
}

/// Tracks the clients that are waiting for stream records.
///
/// Readers of the same stream are woken in arrival order, each at most once. Of a group's consumers,
/// only as many are woken as the undelivered records can serve. Use this class only on the state
/// machine lane.
final class BlockedReaders {
  private typealias ReaderID = UInt64

  /// The readers of one stream. They may include finished and canceled readers.
  private struct Waiters {
    /// The readers that wait for a record with an ID greater than `position`.
    var readers: [(id: ReaderID, position: StreamID)] = []
    var groups: [GroupWaiters] = []

    var isEmpty: Bool { readers.isEmpty && groups.isEmpty }
  }

  private struct GroupWaiters {
    let name: MemberName
    var queue = Deque<ReaderID>()
    /// The consumers that are proposing their reads, and the number of records that each accepts.
    var woken: [(reader: BlockedReader, count: Int)] = []
  }

  private var waiting: [ReaderID: (read: StreamRead, reader: BlockedReader)] = [:]
  private var streams: [[UInt8]: Waiters] = [:]
  private var lastID: ReaderID = 0
  /// The memory of the active readers at the last pruning, and of all readers added since then.
  private var memoryBytes = 0
  /// Finished and canceled readers are removed when `memoryBytes` exceeds this value.
  private var pruneThreshold = 0

  var isEmpty: Bool { waiting.isEmpty }

  /// Registers a reader whose read has just returned nothing.
  func add(_ reader: BlockedReader, _ read: StreamRead, in keyspace: Keyspace) {
    lastID += 1
    // Replace `$` with the stream's current last ID. If each retry evaluated `$` again, it would
    // skip the records that were added while the reader waited.
    let resolved = keyspace.resolvePositions(read)
    waiting[lastID] = (resolved, reader)
    let positions = Dictionary(resolved.sources.map { ($0.key, $0.lastSeenID) }) { min($0, $1) }
    for (key, position) in positions {
      var waiters = streams.removeValue(forKey: key) ?? Waiters()
      if let group = read.consumer?.group {
        let i = waiters.groups.firstIndex { $0.name == group } ?? waiters.groups.count
        if i == waiters.groups.count { waiters.groups.append(GroupWaiters(name: group)) }
        waiters.groups[i].queue.append(lastID)
      } else {
        waiters.readers.append((lastID, position))
      }
      streams[key] = waiters
    }
    memoryBytes += resolved.memoryBytes
    if memoryBytes > pruneThreshold { pruneStaleReaders() }
  }

  func wake(after changes: StreamChanges, in keyspace: Keyspace) {
    guard changes.includesAll else { return wake(changes.keys, in: keyspace) }
    // Sort the keys, so that simulations are reproducible.
    wake(streams.keys.sorted { $0.lexicographicallyPrecedes($1) }, in: keyspace)
  }

  /// Wakes the readers of the streams that have records for them.
  ///
  /// A reader that stays blocked costs one comparison, however many streams it names.
  func wake(_ keys: [[UInt8]], in keyspace: Keyspace) {
    for key in keys {
      guard var waiters = streams.removeValue(forKey: key) else { continue }
      if !waiters.readers.isEmpty, let newest = keyspace.newestID(in: key) {
        for reader in waiters.readers where reader.position < newest {
          retryRead(reader.id, in: keyspace)
        }
        waiters.readers.removeAll { $0.position < newest }
      }
      for i in waiters.groups.indices { wake(&waiters.groups[i], of: key, in: keyspace) }
      waiters.groups.removeAll { $0.queue.isEmpty }
      if !waiters.isEmpty { streams[key] = waiters }
    }
  }

  private func retryRead(_ id: ReaderID, in keyspace: Keyspace) {
    guard let (original, reader) = waiting.removeValue(forKey: id), reader.isWaiting else { return }
    // Read only the streams with new records. A key that now holds a string is not an error,
    // because it may hold a stream again later.
    var read = original
    read.sources.removeAll { keyspace.newestID(in: $0.key) ?? .min <= $0.lastSeenID }
    reader.notify(.reply(keyspace.execute(.streamRead(read))))
  }

  private func wake(_ group: inout GroupWaiters, of key: [UInt8], in keyspace: Keyspace) {
    group.woken.removeAll { !$0.reader.isWaiting }
    var promised = group.woken.reduce(0) { $0 + $1.count }
    let limit = promised + 4 * Keyspace.deliveriesMax
    let available = keyspace.undeliveredCount(in: key, group: group.name, limit: limit)
    while promised < available ?? .max, let id = group.queue.popFirst() {
      guard let (read, reader) = waiting.removeValue(forKey: id), reader.isWaiting else { continue }
      guard available != nil else {
        reader.notify(.reply(keyspace.missingGroupReply(for: key)))
        continue
      }
      let count = min(read.count ?? .max, Keyspace.deliveriesMax)
      group.woken.append((reader, count))
      promised += count
      reader.notify(.recordsAvailable)
    }
  }

  /// Removes finished and canceled readers. The threshold grows with the remaining readers, which
  /// amortizes the cost.
  private func pruneStaleReaders() {
    waiting = waiting.filter { $0.value.reader.isWaiting }
    streams = streams.compactMapValues { waiters in
      var waiters = waiters
      waiters.readers.removeAll { waiting[$0.id] == nil }
      for i in waiters.groups.indices { waiters.groups[i].queue.removeAll { waiting[$0] == nil } }
      waiters.groups.removeAll { $0.queue.isEmpty }
      return waiters.isEmpty ? nil : waiters
    }
    memoryBytes = waiting.values.reduce(0) { $0 + $1.read.memoryBytes }
    pruneThreshold = max(16 << 10, 2 * memoryBytes)
  }
}

extension StreamRead {
  /// The memory that `BlockedReaders` uses for the read.
  var memoryBytes: Int {
    sources.reduce(consumer.map { $0.group.bytes.count + $0.name.bytes.count } ?? 0) {
      $0 + $1.key.count + 256
    }
  }
}

extension StreamRead.Source {
  /// The ID after which to read. The position must have been resolved.
  fileprivate var lastSeenID: StreamID { if case .after(let id) = position { id } else { .max } }
}
