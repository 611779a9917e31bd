internal import HashTreeCollections
package import LogFormat
import RESPCodec

/// The replicated key-value state that Redis commands operate on.
///
/// Every node builds the same keyspace by applying the same log entries. Strings are stored here. A
/// stream stores only the locations of its records in the log.
///
/// The keyspace has value semantics and a copy takes constant time. Snapshots are written from a
/// copy and do not block writes.
package struct Keyspace: Sendable {
  /// A value and the metadata of its key.
  struct Item: Sendable {
    var value: StoredValue
    /// Whether `APPEND` has changed the string, which then counts twice. Appending one byte copies it
    /// for each snapshot, comparison or slow read in progress, faster than any limit could react.
    var isAppended = false
    /// Numbers the keys in the order of their creation, from 1. It is the cursor of `SCAN`, and it
    /// distinguishes a stream from earlier streams with the same key.
    var serial: UInt64
    /// The keyspace's `version` at the last write to the key.
    var version: LogIndex
    /// The time at which the key expires, or 0 if it does not.
    var deadline: Int64

    fileprivate func memoryBytes(key: [UInt8]) -> Int {
      Keyspace.keyOverheadBytes + key.count + value.memoryBytes * (isAppended ? 2 : 1)
        + (deadline == 0 ? 0 : 48)
    }

    fileprivate static var missing: Item {
      Item(value: .string([]), serial: 0, version: 0, deadline: 0)
    }
  }

  /// All keys, including those that have expired but have not been removed yet.
  private var items: TreeDictionary<HashedKey, Item> = [:]
  private(set) var keysBySerial = SortedMap<UInt64, [UInt8]>()
  private(set) var streamKeys = SortedMap<UInt64, [UInt8]>()
  /// The keys that expire.
  private(set) var keyDeadlines = DeadlineQueue()
  /// The streams whose oldest record will reach the age limit.
  private(set) var trimDeadlines = DeadlineQueue()
  var lastSerial: UInt64 = 0
  var deletions = DeletionHistory()
  /// The client sessions, which deduplicate retried requests.
  var sessions = SessionTable<Reply>()
  /// The retention of the streams that have no policy of their own.
  var defaultRetention = StreamRetention()
  /// The parts of the log that hold live records.
  package internal(set) var logUsage: LogUsage

  /// The index of the last applied entry.
  package internal(set) var appliedIndex: LogIndex = 0
  /// The version that a change gives to a key. Every entry has its own, whatever its kind.
  package var version: LogIndex { appliedIndex }
  /// The time of the last applied transaction, in milliseconds since the Unix epoch. It alone
  /// decides which keys have expired.
  var clock: Int64 = 0
  /// The pass over the keys that is in progress.
  var sweep: Sweep?

  /// An estimate of the memory that the keys and values occupy. It is the same on all replicas,
  /// but no write depends on it.
  package private(set) var usedBytes = 0

  // The following properties are not replicated.

  /// The budget for building one reply, in bytes. Clients must split larger reads. The value may
  /// differ between nodes, because it affects only replies.
  package internal(set) var replyBytesMax: Int
  /// This node's estimate of the current time, from which reads compute TTLs and idle times if it is
  /// after `clock`. Set it only on a copy, because it must not influence a write.
  package var localTime: UInt64 = 0
  /// The time that the next transaction would have. It can step back while nothing is written.
  var readTime: Int64 {
    let local = Int64(clamping: localTime)
    return local > 0 && clock - local > LogTime.stepBackMin ? local : max(clock, local)
  }
  /// Shared by all copies of the keyspace.
  package let lookups: LookupCounts
  /// The number of keys that this node has removed because they expired.
  package internal(set) var expiredKeyCount = 0
  /// The streams that have changed since the owner last cleared this property. It is `nil` if the
  /// owner is not interested.
  package var changedStreams: StreamChanges?
  /// The number of records that the current request may still deliver to consumers.
  var deliveryBudget = 0
  /// The size of the replies that the current entry has cached, and the records that its claims
  /// have scanned.
  var entryWork = (cachedBytes: 0, scannedRecords: 0)
  /// The number of keys that the current entry may still expire or sweep.
  var expirationBudget = 0
  /// Whether a consumer group has changed since this property was last cleared.
  var hasGroupChanged = false

  /// The memory of a key beyond its bytes: two array allocations and a share of the indexes.
  private static let keyOverheadBytes = 256
  /// The granularity with which the log is retained. See `LogUsage`.
  package static let defaultExtentBytes = 256 << 10
  /// The maximum size of a string value, in bytes.
  package static let stringBytesMax = 512 << 20

  package init(replyBytesMax: Int = PendingReply.bytesMax, extentBytes: Int = defaultExtentBytes) {
    self.init(replyBytesMax, LogUsage(extentBytes: extentBytes), LookupCounts())
  }

  private init(_ replyBytesMax: Int, _ logUsage: LogUsage, _ lookups: LookupCounts) {
    (self.replyBytesMax, self.logUsage, self.lookups) = (replyBytesMax, logUsage, lookups)
  }

  /// The number of keys. As in Redis, it can include keys that have just expired.
  package var count: Int { items.count }

  /// Returns an empty keyspace with the same local settings.
  package func makeEmpty() -> Keyspace {
    Keyspace(replyBytesMax, LogUsage(extentBytes: logUsage.extentBytes), lookups)
  }

  // MARK: Reading

  func item(_ key: [UInt8]) -> Item? {
    guard let item = items[HashedKey(key)], !isExpired(item) else { return nil }
    return item
  }

  /// Like `item`, but includes a key that has expired and has not been removed yet.
  func storedItem(_ key: [UInt8]) -> Item? { items[HashedKey(key)] }

  subscript(key: [UInt8]) -> StoredValue? { item(key)?.value }

  /// Returns the string stored under `key`, or `nil` if the key does not exist.
  func string(_ key: [UInt8]) throws(CommandError) -> [UInt8]? {
    switch self[key] {
    case nil: return nil
    case .string(let value)?: return value
    case .stream?: throw .wrongType
    }
  }

  /// Returns the stream stored under `key`, or `nil` if the key does not exist.
  ///
  /// Do not hold the result across `modifyStream`, which would then copy the stream.
  func stream(_ key: [UInt8]) throws(CommandError) -> RecordStream? {
    switch self[key] {
    case nil: return nil
    case .stream(let stream)?: return stream
    case .string?: throw .wrongType
    }
  }

  func hasStream(_ key: [UInt8]) throws(CommandError) -> Bool { try stream(key) != nil }

  /// Returns a keyspace with only the strings among `keys`, for reading. A stream is replaced by an
  /// empty one, so that the result does not keep its index in memory.
  func stringSubset(_ keys: [[UInt8]]) -> Keyspace {
    var subset = makeEmpty()
    for key in keys {
      guard var item = item(key) else { continue }
      if case .stream = item.value { item.value = .stream(RecordStream(key: key, serial: 0)) }
      subset.items[HashedKey(key)] = item
    }
    return subset
  }

  // MARK: Writing

  /// Stores a string, replacing any value and deadline.
  mutating func set(_ key: [UInt8], to text: consuming [UInt8], deadline: Int64 = 0) {
    var new = Item(value: .string(text), serial: 0, version: version, deadline: deadline)
    func replace(_ item: inout Item, nextSerial: UInt64) -> Item {
      new.serial = item.serial == 0 ? nextSerial : item.serial
      return exchange(&item, with: new)
    }
    let old = replace(&items[HashedKey(key), default: .missing], nextSerial: lastSerial + 1)
    if old.serial == 0 {
      lastSerial += 1
      keysBySerial.updateValue(key, forKey: lastSerial)
    } else {
      release(old, key: key)
    }
    account(for: new, key: key)
  }

  /// Adds a key that does not exist, with the serial number that `item` has.
  mutating func insert(_ item: Item, key: [UInt8]) {
    items[HashedKey(key)] = item
    keysBySerial.updateValue(key, forKey: item.serial)
    lastSerial = max(lastSerial, item.serial)
    account(for: item, key: key)
    guard case .stream(let stream) = item.value else { return }
    streamKeys.updateValue(key, forKey: item.serial)
    trimDeadlines.move(key, from: 0, to: stream.trimDeadline)
  }

  /// Removes a key. Returns `false` if it did not exist or had expired.
  @discardableResult
  mutating func remove(_ key: [UInt8]) -> Bool {
    guard let old = items.removeValue(forKey: HashedKey(key)) else { return false }
    keysBySerial.removeValue(forKey: old.serial)
    deletions.record(key, at: version)
    release(old, key: key)
    return !isExpired(old)
  }

  /// Removes all keys. Sessions are kept so that retried requests are still deduplicated.
  mutating func removeAll() {
    // Stored replies are copies of the data, and can fill a small disk on their own.
    sessions.dropLargeReplies(aboveBytes: 256 << 10)
    guard !items.isEmpty else { return }
    if count < DeletionHistory.slotCount,
      keysBySerial.elements.reduce(0, { $0 + $1.1.count }) < DeletionHistory.flushedKeyBytesMax
    {
      for (_, key) in keysBySerial.elements { deletions.record(key, at: version) }
    } else {
      deletions.recordAll(at: version)
    }
    if usedBytes >= BackgroundRelease.bytesMin {
      BackgroundRelease.release(
        (
          exchange(&items, with: [:]), exchange(&keysBySerial, with: SortedMap()),
          exchange(&streamKeys, with: SortedMap()), exchange(&keyDeadlines, with: DeadlineQueue()),
          exchange(&trimDeadlines, with: DeadlineQueue())
        ))
    }
    (items, keysBySerial, streamKeys, usedBytes) = ([:], SortedMap(), SortedMap(), 0)
    (keyDeadlines, trimDeadlines) = (DeadlineQueue(), DeadlineQueue())
    logUsage = LogUsage(extentBytes: logUsage.extentBytes)
    changedStreams?.includesAll = true
  }

  private mutating func account(for item: Item, key: [UInt8]) {
    usedBytes += item.memoryBytes(key: key)
    guard item.deadline != 0 else { return }
    // Share the bytes of the stored key, instead of keeping the copy in the command.
    keyDeadlines.move(keysBySerial[item.serial]!, from: 0, to: item.deadline)
  }

  private mutating func release(_ item: Item, key: [UInt8]) {
    usedBytes -= item.memoryBytes(key: key)
    keyDeadlines.move(key, from: item.deadline, to: 0)
    guard case .stream(let stream) = item.value else { return }
    streamKeys.removeValue(forKey: item.serial)
    trimDeadlines.move(key, from: stream.trimDeadline, to: 0)
    stream.releaseRecords(from: &logUsage)
    changedStreams?.insert(key)
  }

  /// Modifies the string or the deadline of a key that exists.
  mutating func modifyItem(_ key: [UInt8], _ body: (inout Item) -> Void) {
    func run(_ item: inout Item, version: LogIndex) -> (UInt64, Int64, Int64, growth: Int) {
      let (deadline, bytes) = (item.deadline, item.memoryBytes(key: key))
      body(&item)
      item.version = version
      return (item.serial, deadline, item.deadline, item.memoryBytes(key: key) - bytes)
    }
    let (serial, old, new, growth) = run(
      &items[HashedKey(key), default: .missing], version: version)
    precondition(serial != 0, "the key does not exist")
    usedBytes += growth
    if old != new { keyDeadlines.move(keysBySerial[serial]!, from: old, to: new) }
  }

  /// Creates an empty stream. The key must not exist, except as an expired key.
  mutating func createStream(_ key: [UInt8]) {
    remove(key)
    let stream = RecordStream(key: key, serial: lastSerial + 1)
    insert(
      Item(value: .stream(stream), serial: stream.serial, version: version, deadline: 0), key: key)
  }

  /// Modifies a stream that exists, in place, and then enforces its retention policy.
  ///
  /// The key counts as written for `WATCH` if its `watchedState` changes.
  mutating func modifyStream<T>(
    _ key: [UInt8], wakesReaders: Bool = true,
    _ body: (inout RecordStream, inout LogUsage) throws(CommandError) -> T
  ) throws(CommandError) -> T {
    // A new version would bring back a key that expired before the clock was set back.
    let isLive = sweep == nil || item(key) != nil
    guard var stream = items[HashedKey(key), default: .missing].value.takeStream() else {
      preconditionFailure("the key does not hold a stream")
    }
    let (bytes, deadline, state) = (stream.memoryBytes, stream.trimDeadline, stream.watchedState)
    let result: Result<T, CommandError>
    do { result = .success(try body(&stream, &logUsage)) } catch { result = .failure(error) }
    stream.enforceRetention(default: defaultRetention, at: clock, &logUsage)
    usedBytes += stream.memoryBytes - bytes
    trimDeadlines.move(stream.key, from: deadline, to: stream.trimDeadline)
    if wakesReaders { changedStreams?.insert(key) }
    let isWritten = isLive && stream.watchedState != state
    func store(_ item: inout Item, version: LogIndex) {
      item.value = .stream(stream)
      if isWritten { item.version = version }
    }
    store(&items[HashedKey(key), default: .missing], version: version)
    return try result.get()
  }
}

/// The streams that blocked readers must check again.
package struct StreamChanges: Sendable {
  /// A stream, or only one of its groups.
  package struct Target: Hashable, Sendable {
    package let key: [UInt8]
    package let group: MemberName?

    package init(_ key: [UInt8], _ group: MemberName?) { (self.key, self.group) = (key, group) }

    package func hash(into hasher: inout Hasher) {
      hasher.combine(HashedKey(key))
      hasher.combine(group)
    }
  }

  /// The targets in the order of their first change.
  package private(set) var targets: [Target] = []
  /// Whether any stream may have changed.
  package var includesAll = false
  private var seen: Set<Target> = []

  package init() {}

  mutating func insert(_ key: [UInt8], group: MemberName? = nil) {
    let target = Target(key, group)
    if targets.last != target, seen.insert(target).inserted { targets.append(target) }
  }
}

/// The value stored under a key.
enum StoredValue: Sendable {
  case string([UInt8])
  indirect case stream(RecordStream)

  /// The name that the `TYPE` command reports.
  var typeName: String {
    switch self {
    case .string: "string"
    case .stream: "stream"
    }
  }

  var memoryBytes: Int {
    switch self {
    case .string(let text): text.count
    case .stream(let stream): stream.memoryBytes
    }
  }

  /// Appends `suffix` in place. The value must be a string.
  mutating func append(_ suffix: [UInt8]) {
    guard case .string(var text) = self else { preconditionFailure("value is not a string") }
    // Make `text` uniquely referenced. Otherwise every append would copy the entire string.
    self = .string([])
    // Grow by an eighth. The default, doubling, would leave much memory out of `usedBytes`.
    let length = text.count + suffix.count
    if text.capacity < length { text.reserveCapacity(length + length / 8) }
    text += suffix
    self = .string(text)
  }

  /// Moves the stream out, so that it can be modified without a copy.
  fileprivate mutating func takeStream() -> RecordStream? {
    guard case .stream(let stream) = exchange(&self, with: .string([])) else { return nil }
    return stream
  }
}
