internal import DequeModule
import LogFormat

/// A Redis stream: an index of records with strictly increasing IDs, and its consumer groups.
///
/// The stream remembers its last ID even after that record is removed, so IDs are not reused unless
/// `XSETID` allows it. Every change to the records is also made in `LogUsage`.
struct RecordStream: Sendable {
  let key: [UInt8]
  /// The serial number of the key.
  let serial: UInt64
  var records = RecordIndex()
  /// The highest ID ever assigned.
  var lastID = StreamID.min
  /// The last entry that lowered `lastID`, or 0. The IDs of earlier records may have been reused.
  var rewindIndex: LogIndex = 0
  /// The highest ID that `XDEL` has deleted.
  var maxDeletedID = StreamID.min
  /// The number of records ever appended.
  var addedCount: Int64 = 0
  /// The stream's own policy, which replaces the default.
  var retention: StreamRetention?
  /// The time at which to enforce the age limit next, or 0.
  var trimDeadline: Int64 = 0
  /// An ID that the stream had reached by a time. It dates the records while automatic IDs are in
  /// the future, as they are after the correction of a wrong clock.
  var ageMark: (id: StreamID, time: Int64)?
  private(set) var groups = SortedMap<MemberName, ConsumerGroup>()
  private var groupBytes = 0

  init(key: [UInt8], serial: UInt64) { (self.key, self.serial) = (key, serial) }

  var memoryBytes: Int { 192 + records.memoryBytes + groupBytes }

  /// Changes whenever the stream does, apart from its groups and the locations of its records. An
  /// append changes `addedCount`, and a removal without an append changes the length.
  var watchedState: (Int64, Int, StreamID, StreamID, StreamRetention?) {
    (addedCount, records.count, lastID, maxDeletedID, retention)
  }

  // MARK: Records

  mutating func append(_ record: StreamRecord, _ usage: inout LogUsage) {
    records.append(record)
    usage.add(record.location, key: key)
    (lastID, addedCount) = (record.id, addedCount &+ 1)
  }

  /// Removes the oldest record for as long as `shouldRemove` is true, and returns their number.
  /// If `shouldRemove` is true for a record, it must be true for those before it.
  @discardableResult
  mutating func trim(
    _ usage: inout LogUsage, limit: Int = .max,
    while shouldRemove: (_ oldest: StreamID, _ count: Int, _ bodyBytes: Int) -> Bool
  ) -> Int {
    var removed = 0
    while removed < limit, let first = records.first,
      shouldRemove(first.id, records.count, records.bodyBytes)
    {
      let (count, last) = (records.chunks[0].count, records.chunks[0].last)
      let bytes = records.bodyBytes - records.chunks[0].bodyBytes + Int(last.location.size)
      if count <= limit - removed, shouldRemove(last.id, records.count - count + 1, bytes) {
        usage.remove(records.chunks[0], key: key)
        records.removeChunk(at: 0)
        removed += count
      } else {
        records.removeFirst()
        usage.remove(first.location, key: key)
        removed += 1
      }
    }
    return removed
  }

  /// Deletes records, and returns the number that existed. Each chunk is rewritten at most once.
  mutating func delete(_ ids: [StreamID], _ usage: inout LogUsage) -> Int {
    var (found, cursor) = (ArraySlice<StreamID>(), RecordIndex.Cursor())
    for id in ids.sorted() where id != found.last {
      guard let location = records.location(of: id, &cursor) else { continue }
      found.append(id)
      usage.remove(location, key: key)
      maxDeletedID = max(maxDeletedID, id)
    }
    let count = found.count
    while let next = found.first {
      records.rewriteChunk(from: next) { chunk in
        chunk = chunk.filter { record in
          guard record.id == found.first else { return true }
          found.removeFirst()
          return false
        }
      }
    }
    return count
  }

  /// Removes all records from `usage`, because the stream is being deleted.
  func releaseRecords(from usage: inout LogUsage) {
    for chunk in records.chunks { usage.remove(chunk, key: key) }
  }

  /// Points the records at their copies in the entry at `index`, and returns their number.
  mutating func relocate(
    _ moves: [CommittedRelocation.Move], to index: LogIndex, _ usage: inout LogUsage
  ) -> Int {
    let (key, end) = (key, moves.last?.source.index ?? 0)
    var moved = 0
    func move(_ records: inout [StreamRecord]) {
      for i in records.indices {
        let old = records[i].location
        let next = moves.lowerBound {
          ($0.source.index, $0.source.offset) < (old.index, old.offset)
        }
        guard next < moves.count, moves[next].source == old else { continue }
        records[i].location = RecordLocation(
          index: index, offset: moves[next].offset, size: old.size)
        usage.remove(old, key: key)
        usage.add(records[i].location, key: key)
        moved += 1
      }
    }
    // The oldest records move first, so few other chunks reach back this far.
    for i in 0..<records.chunks.count where moved < moves.count && records.chunks[i].indexMin <= end
    {
      records.rewriteChunk(from: records.chunks[i].first.id, move)
    }
    return moved
  }

  // MARK: Consumer groups

  /// Adds or removes a group. Returns whether the group existed.
  @discardableResult
  mutating func setGroup(_ group: ConsumerGroup?, named name: MemberName) -> Bool {
    let old = groups.removeValue(forKey: name)
    if let old { groupBytes -= old.memoryBytes + name.bytes.count }
    if let group {
      groups.updateValue(group, forKey: name)
      groupBytes += group.memoryBytes + name.bytes.count
    }
    return old != nil
  }

  /// Modifies a group in place. `body` also receives this stream, without its groups.
  ///
  /// - Returns: `nil` if the group does not exist.
  mutating func modifyGroup<T>(_ name: MemberName, _ body: (inout ConsumerGroup, RecordStream) -> T)
    -> T?
  {
    var (groups, growth) = (exchange(&groups, with: SortedMap()), 0)
    let result = groups.modify(name) { [self] group in
      growth -= group.memoryBytes
      defer { growth += group.memoryBytes }
      return body(&group, self)
    }
    self.groups = groups
    groupBytes += growth
    return result
  }

  // MARK: Lag

  // These rules reproduce the `entries-read` and `lag` fields of Redis 8, in constant time.

  private var firstID: StreamID { records.first?.id ?? .min }

  /// Returns whether `XDEL` has left a gap at or after `id`.
  private func hasGap(from id: StreamID) -> Bool { maxDeletedID != .min && maxDeletedID >= id }

  /// Returns the number of records ever appended through `id`, or `nil` if it cannot be derived.
  private func addedCount(through id: StreamID) -> Int64? {
    if addedCount == 0 { return 0 }
    if id == lastID { return addedCount }
    guard maxDeletedID < firstID, id <= firstID else { return nil }
    return addedCount &- Int64(records.count) &+ (id == firstID ? 1 : 0)
  }

  /// Returns the read count of `group` after it has read `id`, the next record.
  func readCount(of group: ConsumerGroup, through id: StreamID) -> Int64? {
    // Counting on would leave out the records that were removed before the group read them.
    let mayHaveSkipped = group.lastID < firstID || hasGap(from: group.lastID)
    return (mayHaveSkipped ? nil : group.readCount.map { $0 &+ 1 }) ?? addedCount(through: id)
  }

  /// Returns the number of records that `group` can still read, or `nil` if it cannot be derived.
  func lag(of group: ConsumerGroup) -> Int64? {
    if addedCount == 0 || records.count == 0 { return 0 }
    if max(group.lastID, maxDeletedID) < firstID { return Int64(records.count) }
    let read = hasGap(from: group.lastID) ? nil : group.readCount
    let lag = (read ?? addedCount(through: group.lastID)).map { addedCount &- $0 }
    // `XSETID` and `ENTRIESREAD` can set counters that contradict each other.
    return lag.flatMap { $0 < 0 ? nil : $0 }
  }
}
