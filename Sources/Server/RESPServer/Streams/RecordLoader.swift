import DequeModule
import LogBuffers
import LogFormat
import RESPKeyspace
import RaftLog

/// Reads the bodies of stream records from the log, through a cache.
///
/// The disk reads run on the reader lane. Only a few are in flight at a time, because replication
/// shares that lane. A read of old entries that overlaps with a commit is delayed by twice its
/// duration, which leaves CPU time and disk bandwidth to the writers.
///
/// Loads take turns, one read each, so neither a long load nor one that waits for a repair delays
/// the others.
///
/// Use this class only on the event loop.
final class RecordLoader: @unchecked Sendable {
  typealias Completion = (Result<[Bytes], Failure>) -> Void

  struct Failure: Error {
    let cause: ReplicatedLogError
    /// The entries that are known to be unreadable.
    let entries: Range<LogIndex>

    init(_ cause: ReplicatedLogError, at index: LogIndex) {
      (self.cause, entries) = (cause, index..<max(index + 1, cause.firstIndex ?? 0))
    }
  }

  private final class Load: @unchecked Sendable {
    let locations: [RecordLocation]
    var bodies: [Bytes]
    /// The positions of the bodies that are still missing, in log order.
    var missing: ArraySlice<Int>
    let completion: Completion
    var isWanted = { true }
    var visit: ((PageCache.Page) -> Void)?
    /// When the reads of the next missing body began to fail.
    var failingSince: Duration?
    /// The last entry of the next read. Halving a failed read finds the entry that is at fault.
    var readLimit = LogIndex.max

    init(_ locations: [RecordLocation], _ completion: @escaping Completion) {
      (self.locations, self.completion) = (locations, completion)
      bodies = Array(repeating: Bytes(), count: locations.count)
      missing = locations.indices.sorted { locations[$0].index < locations[$1].index }[...]
    }
  }

  private let runtime: any ServerRuntime
  private var cache: PageCache
  private var queue = Deque<Load>()
  private var readCount = 0
  private var isStarting = false

  private static let readsMax = 4
  /// The number of committed entries whose reads are never delayed.
  private static let recentEntries: LogIndex = 1000
  private static let delayMax = Duration.milliseconds(5)
  /// How long a load waits for an entry that is being repaired or has not arrived yet.
  private static let entryTimeout = Duration.seconds(10)
  private static let retryDelay = Duration.milliseconds(100)
  /// One read continues across this many entries without a needed record.
  private static let gapMax: LogIndex = 16

  init(_ runtime: any ServerRuntime, cacheBytes: Int) {
    (self.runtime, cache) = (runtime, PageCache(bytesMax: cacheBytes))
  }

  /// Calls `completion` with one body per location, before returning if all are cached.
  ///
  /// Every byte has passed its entry's checksum. The load waits for a corrupt entry to be repaired
  /// from a peer, and fails if that does not happen. It ends without `completion` if it has to wait
  /// and is no longer wanted. `visit` receives the pages that hold the bodies, some more than once.
  func load(
    _ locations: [RecordLocation], isWanted: @escaping () -> Bool = { true },
    visit: ((PageCache.Page) -> Void)? = nil, _ completion: @escaping Completion
  ) {
    let load = Load(locations, completion)
    load.visit = visit
    let original = (load.bodies, load.missing)
    guard !advance(load) else { return }
    // A waiting load must not keep pages in memory after the cache has evicted them.
    (load.bodies, load.missing) = original
    load.isWanted = isWanted
    queue.append(load)
    startReads()
  }

  /// Takes bodies from the cache until one is missing. Returns `true` if the load has completed.
  private func advance(_ load: Load) -> Bool {
    let (locations, missing) = (load.locations, load.missing)
    var (bodies, next) = (exchange(&load.bodies, with: []), missing.startIndex)
    while next < missing.endIndex, let page = cache.page(at: locations[missing[next]].index) {
      load.visit?(page)
      while next < missing.endIndex, locations[missing[next]].index < page.indices.upperBound {
        let i = missing[next]
        guard let body = page.body(at: locations[i]) else {
          let index = locations[i].index
          let error = ReplicatedLogError(.storage, "entry \(index) does not hold the stream record")
          load.completion(.failure(Failure(error, at: index)))
          return true
        }
        bodies[i] = body
        next += 1
      }
    }
    (load.bodies, load.missing) = (bodies, missing[next...])
    _ = consume bodies
    if load.missing.isEmpty {
      load.completion(.success(load.bodies))
      return true
    }
    // Copy the bodies, because the pages of scattered records are much larger than the records.
    for i in missing.dropLast(load.missing.count) { load.bodies[i] = load.bodies[i].detached }
    return false
  }

  private func startReads() {
    // A completion can start another load.
    guard !exchange(&isStarting, with: true) else { return }
    runtime.host.turns.run(in: .clients) { [self] in continueStarting() }
  }

  /// This can take many turns, because one page can complete the loads of all clients.
  private func continueStarting() {
    let turns = runtime.host.turns
    while readCount < Self.readsMax, let load = queue.popFirst() {
      if load.isWanted(), !advance(load) { read(for: load) }
      if turns.isTurnOver { return turns.enqueue(in: .clients, continueStarting) }
    }
    isStarting = false
  }

  private func read(for load: Load) {
    let indices = load.missing.lazy.map { load.locations[$0].index }
    let first = indices.first!
    var last = first
    for index in indices {
      guard index - last <= Self.gapMax, index <= load.readLimit else { break }
      last = index
    }
    readCount += 1
    let (host, start, committed) = (runtime.host, runtime.host.now, runtime.commitIndex)
    let entries = first...last
    runtime.readEntries(from: first, through: last) { [self] result in
      let page = result.map { PageCache.Page($0, from: first) }.mapError { Failure($0, at: first) }
      host.execute { [self] in
        guard first + Self.recentEntries < committed, runtime.commitIndex > committed else {
          return didRead(entries, page, for: load)
        }
        let delay = min((host.now - start) * 2, Self.delayMax)
        host.execute(at: host.now + delay) { [self] in didRead(entries, page, for: load) }
      }
    }
  }

  private func didRead(
    _ entries: ClosedRange<LogIndex>, _ result: Result<PageCache.Page, Failure>, for load: Load
  ) {
    readCount -= 1
    switch result {
    case .success(let page):
      cache.insert(page)
      (load.failingSince, load.readLimit) = (nil, .max)
      if !advance(load) { queue.append(load) }
    case .failure where entries.count > 1:
      load.readLimit = entries.lowerBound + LogIndex(entries.count / 2) - 1
      queue.append(load)
    case .failure(let failure): retry(load, after: failure)
    }
    startReads()
  }

  private func retry(_ load: Load, after failure: Failure) {
    let (host, cause) = (runtime.host, failure.cause)
    guard cause.code == .notLeader else { return load.completion(.failure(failure)) }
    let start = load.failingSince ?? host.now
    guard cause.unreadiness == nil, host.now < start + Self.entryTimeout else {
      let error = ReplicatedLogError(.storage, cause.message)
      return load.completion(.failure(Failure(error, at: failure.entries.lowerBound)))
    }
    load.failingSince = start
    host.execute(at: host.now + Self.retryDelay) { [self] in
      queue.append(load)
      startReads()
    }
  }
}
