package import LogFormat

/// A key that must not have been written since `WATCH`, or else `EXEC` does nothing.
///
/// The condition is part of the log entry, so it holds regardless of which node served the writes.
package struct Watch: Hashable, Sendable {
  package var key: [UInt8]
  /// The keyspace's `version` when the client sent `WATCH`.
  package var version: LogIndex

  package init(key: [UInt8], version: LogIndex) { (self.key, self.version) = (key, version) }

  /// Stands for a `WATCH` that has failed. It aborts the transaction, as no keyspace has its version.
  package static let failed = Watch(key: [], version: .max)
}

/// Records when keys were deleted, in constant space.
///
/// Keys share slots by hash. The deletion of one key can therefore abort a transaction that watches
/// another key, but only if that key does not exist.
struct DeletionHistory: Sendable {
  static let slotCount = 8192
  /// Bounds the time for which a flush hashes keys.
  static let flushedKeyBytesMax = 4 << 20

  /// The version of the last deletion in each slot. Empty until the first deletion.
  var slots: [LogIndex] = []
  /// The version of the last `FLUSHALL` that deleted too many keys to record them individually.
  var flushVersion: LogIndex = 0

  /// Uses FNV-1a, because `Hasher` differs between processes.
  private static func slot(of key: [UInt8]) -> Int {
    let hash = key.reduce(UInt32(0x811C_9DC5)) { ($0 ^ UInt32($1)) &* 0x0100_0193 }
    return Int(hash ^ hash >> 16) % slotCount
  }

  mutating func record(_ key: [UInt8], at version: LogIndex) {
    if slots.isEmpty { slots = Array(repeating: 0, count: Self.slotCount) }
    slots[Self.slot(of: key)] = version
  }

  mutating func recordAll(at version: LogIndex) { (slots, flushVersion) = ([], version) }

  fileprivate func lastVersion(of key: [UInt8]) -> LogIndex {
    max(flushVersion, slots.isEmpty ? 0 : slots[Self.slot(of: key)])
  }
}

extension Keyspace {
  /// Returns whether none of the keys has been written, deleted or has expired since its `WATCH`.
  func isUnchanged(_ watches: [Watch]) -> Bool {
    watches.allSatisfy { watch in
      guard watch.version <= version else { return false }
      guard let item = storedItem(watch.key) else {
        return deletions.lastVersion(of: watch.key) <= watch.version
      }
      return item.version <= watch.version && !isExpired(item)
    }
  }
}
