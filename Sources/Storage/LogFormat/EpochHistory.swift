package import LogBuffers

/// The recent epochs of a log, oldest first.
///
/// An epoch is a run of entries that one writer appended without truncating the log: a term of a
/// cluster, or what follows an open or a truncation of a standalone log. Its ID is random, like a
/// timeline in PostgreSQL. Two entries with the same index and epoch are therefore the same, even
/// in directories that were copied and have continued separately.
///
/// The encoding is the ID (u64) and first index (u64) of each epoch.
package struct EpochHistory: Hashable, Sendable {
  package struct Epoch: Hashable, Sendable {
    package let id: UInt64
    package let firstIndex: LogIndex
  }

  package static let countMax = 64
  static let epochBytes = 16

  package private(set) var epochs: [Epoch] = []

  package init() {}

  /// Starts an epoch, which replaces all entries from `firstIndex` onward.
  package mutating func begin(_ id: UInt64, at firstIndex: LogIndex) {
    epochs.removeAll { $0.firstIndex >= firstIndex }
    if epochs.count == Self.countMax { epochs.removeFirst() }
    epochs.append(Epoch(id: id, firstIndex: firstIndex))
  }

  /// Returns the history of the entries through `index`.
  package func prefix(through index: LogIndex) -> EpochHistory {
    var history = self
    history.epochs.removeAll { $0.firstIndex > index }
    return history
  }

  /// Returns the epoch of the entry at `index`, or `nil` if the history does not reach back to it.
  package func epoch(at index: LogIndex) -> Epoch? { epochs.last { $0.firstIndex <= index } }

  /// Returns the last index through which two logs are the same, as far as both have entries.
  ///
  /// The result is `LogIndex.max` if they have not diverged, and `nil` if they share no recent epoch.
  package func lastCommonIndex(with other: EpochHistory) -> LogIndex? {
    guard let common = epochs.last(where: other.epochs.contains) else { return nil }
    let successors = (epochs + other.epochs).filter { $0.firstIndex > common.firstIndex }
    return successors.map { $0.firstIndex - 1 }.min() ?? .max
  }

  package init(count: Int, from reader: inout ByteReader) throws(FormatError) {
    guard count <= Self.countMax else {
      throw FormatError(.outOfRange, "\(count) epochs exceed the limit of \(Self.countMax)")
    }
    for _ in 0..<count {
      let epoch = Epoch(id: try reader.u64(), firstIndex: try reader.counter())
      guard epoch.firstIndex > epochs.last?.firstIndex ?? 0 else {
        throw FormatError(.inconsistent, "epochs are out of order", at: reader.offset)
      }
      epochs.append(epoch)
    }
  }

  package func write(to writer: inout ByteWriter) {
    for epoch in epochs {
      writer.u64(epoch.id)
      writer.u64(epoch.firstIndex)
    }
  }
}

extension Entry {
  /// Splits the payload of a cluster's no-op entry, which ends with the ID of the term's epoch (u64).
  package var noopContents: (prefix: Bytes, epochID: UInt64)? {
    guard kind == .noop, payload.count >= 8 else { return nil }
    let start = payload.count - 8
    let id: Bytes = payload[start..<payload.count]
    return (payload[0..<start], id.reversed().reduce(0) { $0 << 8 | UInt64($1) })
  }
}

extension Boot {
  /// Returns the ID of an epoch that starts during this boot. `label` must differ from that of the
  /// boot's other epochs.
  package func epochID(_ label: UInt64) -> UInt64 {
    var generator = SplitMix64(seed: random ^ label)
    return generator.next()
  }

  /// Returns the ID of the epoch that starts with the truncation in a frame. Readers compute it too,
  /// so a truncation needs no manifest edit.
  package func epochID(frame ordinal: UInt32, of segment: UID) -> UInt64 {
    epochID(segment.low &+ UInt64(ordinal))
  }
}
