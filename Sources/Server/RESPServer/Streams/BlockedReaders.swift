import DequeModule
import HashTreeCollections
import LogFormat
import RESPCodec
import RESPKeyspace
import RaftLog

/// Tracks the clients that are waiting for stream records.
///
/// Each stream has one queue for `XREAD` and one per group. A change visits the readers that it
/// wakes and one more per queue. Of a group's consumers, only as many are woken, in arrival order, as
/// the undelivered records can serve.
///
/// All work is done in small steps and in submission order. After a *slice* of steps, the rest waits
/// behind the lane's other work. Use this class only on the state machine lane.
package final class BlockedReaders {
  private typealias Target = StreamChanges.Target

  /// Orders the readers of a stream: first those of `XREAD`, and then each group's.
  private struct Place: Comparable {
    var group: MemberName?
    /// The ID after which an `XREAD` reads.
    var position = StreamID.min
    var id: UInt64 = 0

    static func < (a: Place, b: Place) -> Bool {
      if a.group == b.group { return (a.position, a.id) < (b.position, b.id) }
      guard let first = a.group, let second = b.group else { return a.group == nil }
      return first < second
    }
  }

  private enum Job {
    /// Puts a reader into the queues of its streams, and checks whether they have changed.
    case link(BlockedReader)
    case unlink(BlockedReader)
    /// Wakes readers. The place is nil before the first step.
    case wake(Target, from: Place?)
    /// Wakes a reader if it has records, and otherwise tells it that its wait has ended.
    case end(BlockedReader)
    /// Checks every stream of every reader.
    case checkAll
  }

  private var readers: [UInt64: BlockedReader] = [:]
  /// A tree, because growing a hash table of millions of keys would be one long step.
  private var streams = TreeDictionary<HashedKey, SortedMap<Place, BlockedReader>>()
  /// The number of records that the woken consumers of each group accept.
  private var promised: [Target: Int] = [:]
  private var lastID: UInt64 = 0

  private var jobs = Deque<Job>()
  /// The targets of the jobs that have not started and will see the latest keyspace.
  private var queuedTargets: Set<Target> = []
  private var isCheckQueued = false
  /// The keyspace after an entry that woke more than a slice, and the number of jobs that use it.
  /// The remaining readers get that entry's records even if a later entry removes them.
  private var frozen: (keyspace: Keyspace, jobCount: Int)?
  private let sliceBytes: Int
  /// What is left of the slice. A step costs the memory of the part of the read that it handles.
  private var budget: Int
  private var isRefillScheduled = false
  private weak var node: ReplicatedStateMachine<KeyspaceMachine>?

  /// About 250 replies, or the queues of 4,000 streams.
  package static let defaultSliceBytes = 1 << 20
  /// The cost of waking a reader, in addition to that of its streams.
  private static let wakeBytes = 4 << 10
  /// Bounds the time for counting a group's records. Each woken consumer wakes further ones.
  private static let promisedMax = 4 * Keyspace.deliveriesMax

  init(sliceBytes: Int) { (self.sliceBytes, budget) = (sliceBytes, sliceBytes) }

  var isEmpty: Bool { readers.isEmpty }

  // MARK: Events

  /// Registers a reader whose read has returned nothing, possibly on an earlier keyspace. The read
  /// must have resolved positions and distinct keys.
  func add(
    _ reader: BlockedReader, _ read: StreamRead, in keyspace: Keyspace,
    of node: ReplicatedStateMachine<KeyspaceMachine>
  ) {
    lastID += 1
    guard reader.register(read, id: lastID) else { return }
    (readers[lastID], self.node) = (reader, node)
    jobs.append(.link(reader))
    run(in: keyspace)
  }

  /// Ends a wait after the earlier jobs, which may have records for the reader.
  func end(_ reader: BlockedReader, in keyspace: Keyspace) {
    jobs.append(.end(reader))
    run(in: keyspace)
  }

  /// Forgets a canceled reader, and offers the records that were promised to it to the others.
  func remove(_ reader: BlockedReader, in keyspace: Keyspace) {
    (readers[reader.id], reader.notify) = (nil, nil)
    if let (target, count) = reader.promise.take() {
      let rest = promised[target]! - count
      promised[target] = rest > 0 ? rest : nil
      enqueue(target)
    }
    // The client no longer pays for this memory, so keep only what the job needs.
    reader.read.sources = Array(reader.read.sources.prefix(reader.linkedCount))
    jobs.append(.unlink(reader))
    run(in: keyspace)
  }

  /// Wakes the readers for which an entry has added records or removed the group.
  func wake(after changes: StreamChanges, in keyspace: Keyspace) {
    let count = jobs.count
    if changes.includesAll, !exchange(&isCheckQueued, with: true) { jobs.append(.checkAll) }
    for target in changes.targets { enqueue(target) }
    guard jobs.count > count else { return }
    run(in: keyspace)
    if !jobs.isEmpty, frozen == nil { (frozen, queuedTargets) = ((keyspace, jobs.count), []) }
  }

  /// Lets all jobs use the latest keyspace, because the log or the memory of the copy is needed.
  func discardFrozenKeyspace() {
    // This may be the last reference to keys that have been deleted.
    if frozen != nil { BackgroundRelease.release(frozen.take()?.keyspace) }
  }

  // MARK: Jobs

  private func enqueue(_ target: Target) {
    guard streams[HashedKey(target.key)] != nil, queuedTargets.insert(target).inserted else {
      return
    }
    jobs.append(.wake(target, from: nil))
  }

  private func run(in keyspace: Keyspace) {
    while budget > 0, let job = jobs.popFirst() {
      if let rest = step(job, in: keyspace) {
        jobs.prepend(rest)
      } else {
        frozen?.jobCount -= 1
        if frozen?.jobCount == 0 { discardFrozenKeyspace() }
      }
    }
    // Refill early, so that a light load never has to wait.
    guard budget <= sliceBytes / 2, let node, !exchange(&isRefillScheduled, with: true) else {
      return
    }
    // The event loop takes the pin before it learns of any later entry.
    let oldest = frozen?.keyspace ?? keyspace
    let (host, index) = (node.runtime.host, oldest.logUsage.firstIndex ?? oldest.appliedIndex)
    host.execute {
      let pin = node.runtime.pinEntries(from: index)
      node.readWhenAvailable { machine in
        machine.blockedReaders.refill(in: machine.keyspace)
        host.execute { pin.release() }
      }
    }
  }

  private func refill(in keyspace: Keyspace) {
    (budget, isRefillScheduled) = (sliceBytes, false)
    run(in: keyspace)
  }

  /// Performs one step of a job, and returns the rest of it.
  private func step(_ job: Job, in keyspace: Keyspace) -> Job? {
    switch job {
    case .link(let reader):
      guard reader.isWaiting else { return nil }
      let source = reader.read.sources[reader.checkedCount]
      let place = place(of: reader, in: source)
      budget -= source.key.queueBytes
      streams[HashedKey(source.key), default: SortedMap()].updateValue(reader, forKey: place)
      reader.checkedCount += 1
      reader.linkedCount = max(reader.linkedCount, reader.checkedCount)
      if isReady(place, of: source.key, in: keyspace) { enqueue(Target(source.key, place.group)) }
      return reader.checkedCount < reader.read.sources.count ? job : nil
    case .unlink(let reader):
      guard let source = reader.read.sources.popLast() else { return nil }
      budget -= source.key.queueBytes
      vacate(place(of: reader, in: source), of: source.key)
      return job
    case .wake(let target, let start):
      if start == nil { queuedTargets.remove(target) }
      budget -= target.key.queueBytes
      let start = start ?? Place(group: target.group)
      return wakeNext(of: target, from: start, in: frozen?.keyspace ?? keyspace)
        .map { .wake(target, from: $0) }
    case .end(let reader):
      guard reader.isWaiting else { return nil }
      budget -= Self.wakeBytes + reader.read.memoryBytes
      let ready = reader.read.sources.first {
        isReady(place(of: reader, in: $0), of: $0.key, in: keyspace)
      }
      reader.notify.take()?(
        ready.map { event(for: reader, wokenBy: $0.key, in: keyspace) } ?? .ended)
      return nil
    case .checkAll:
      isCheckQueued = false
      budget -= 256 * readers.count
      for (_, reader) in readers.sorted(by: { $0.key < $1.key }) {
        let isLinked = exchange(&reader.checkedCount, with: 0) == reader.read.sources.count
        if isLinked { jobs.append(.link(reader)) }
      }
      return nil
    }
  }

  // MARK: Queues

  private func place(of reader: BlockedReader, in source: StreamRead.Source) -> Place {
    Place(group: reader.read.consumer?.group, position: source.lastSeenID, id: reader.id)
  }

  private func vacate(_ place: Place, of key: [UInt8]) {
    streams.updateValue(forKey: HashedKey(key)) { queues in
      queues?.removeValue(forKey: place)
      if queues?.isEmpty == true { queues = nil }
    }
  }

  /// Returns whether the reader at `place` should be woken. If not, neither should those behind it.
  private func isReady(_ place: Place, of key: [UInt8], in keyspace: Keyspace) -> Bool {
    guard let group = place.group else {
      return keyspace.newestID(in: key) ?? .min > place.position
    }
    let promised = promised[Target(key, group)] ?? 0
    let limit = min(promised + 1, Self.promisedMax)
    return keyspace.undeliveredCount(in: key, group: group, limit: limit) ?? .max > promised
  }

  /// Wakes one reader or skips one queue. Returns the place at which to continue.
  private func wakeNext(of target: Target, from start: Place, in keyspace: Keyspace) -> Place? {
    guard let (place, reader) = streams[HashedKey(target.key)]?.first(from: start),
      target.group == nil || target.group == place.group
    else { return nil }
    guard isReady(place, of: target.key, in: keyspace) else {
      return Place(group: place.group, position: .max, id: .max)
    }
    vacate(place, of: target.key)
    if reader.isWaiting {
      budget -= Self.wakeBytes + reader.read.memoryBytes
      reader.notify.take()?(event(for: reader, wokenBy: target.key, in: keyspace))
    }
    return place
  }

  private func event(for reader: BlockedReader, wokenBy key: [UInt8], in keyspace: Keyspace)
    -> BlockedReader.Event
  {
    var read: StreamRead = reader.read
    guard let group = read.consumer?.group else {
      // Read only the streams with new records. A key that now holds a string is not an error,
      // because it may hold a stream again later.
      read.sources.removeAll { keyspace.newestID(in: $0.key) ?? .min <= $0.lastSeenID }
      return .reply(keyspace.execute(.streamRead(read)))
    }
    if let error = keyspace.readError(forGroup: group, in: key) { return .reply(error.reply) }
    let (target, count) = (Target(key, group), min(read.count ?? .max, Keyspace.deliveriesMax))
    reader.promise = (target, count)
    promised[target, default: 0] += count
    return .recordsAvailable(keyspace.activeSources(of: read))
  }
}

extension StreamRead {
  /// The memory that `BlockedReaders` uses for the read.
  var memoryBytes: Int {
    sources.reduce(consumer.map { $0.group.bytes.count + $0.name.bytes.count } ?? 0) {
      $0 + $1.key.queueBytes
    }
  }

  /// The read with one source per key, at the lowest of that key's positions.
  var withDistinctKeys: StreamRead {
    guard sources.count > 1 else { return self }
    var (read, offsets) = (self, [HashedKey: Int](minimumCapacity: sources.count))
    read.sources = []
    for source in sources {
      if let i = offsets[HashedKey(source.key)] {
        if source.lastSeenID < read.sources[i].lastSeenID { read.sources[i] = source }
      } else {
        offsets[HashedKey(source.key)] = read.sources.count
        read.sources.append(source)
      }
    }
    return read
  }
}

extension [UInt8] {
  /// The memory of a reader's place in the queue of this key.
  fileprivate var queueBytes: Int { count + 256 }
}

extension StreamRead.Source {
  /// The ID after which to read. The position must have been resolved.
  fileprivate var lastSeenID: StreamID { if case .after(let id) = position { id } else { .max } }
}
