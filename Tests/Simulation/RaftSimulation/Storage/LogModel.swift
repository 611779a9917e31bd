import LogBuffers
import LogFormat

/// An in-memory reference model against which recovered logs are checked.
struct LogModel: Hashable, Sendable {
  var firstIndex: LogIndex = 1
  var previousTerm: Term = 0
  /// The term of each entry, and a hash of its index and payload.
  var entries: [ModelEntry] = []

  struct ModelEntry: Hashable, Sendable {
    var term: Term
    var hash: UInt64
  }

  var lastIndex: LogIndex { firstIndex + LogIndex(entries.count) - 1 }
  var lastTerm: Term { entries.last?.term ?? previousTerm }

  mutating func append(_ payload: Bytes, term: Term) {
    entries.append(Self.entry(index: lastIndex + 1, term: term, payload: payload))
  }

  mutating func truncate(after index: LogIndex) {
    entries.removeLast(Int(lastIndex - index))
  }

  mutating func compact(through index: LogIndex) {
    guard index >= firstIndex else { return }
    let count = Int(index - firstIndex + 1)
    previousTerm = entries[count - 1].term
    entries.removeFirst(count)
    firstIndex = index + 1
  }

  /// Resets the log to start after a snapshot position. Later entries are kept only if the log has
  /// an entry with this index and term. Does nothing if `index` is already compacted.
  mutating func reset(after index: LogIndex, of term: Term) {
    if index < firstIndex { return }
    if index <= lastIndex, entries[Int(index - firstIndex)].term == term {
      return compact(through: index)
    }
    self = LogModel(firstIndex: index + 1, previousTerm: term, entries: [])
  }

  static func entry(index: LogIndex, term: Term, payload: Bytes) -> ModelEntry {
    var hash = UInt64(CRC32C.checksum(payload.span)) &* 0x9E37_79B9_7F4A_7C15
    hash = (hash ^ index) &* 0xBF58_476D_1CE4_E5B9
    hash = (hash ^ UInt64(payload.count)) &* 0x94D0_49BB_1331_11EB
    return ModelEntry(term: term, hash: hash ^ (hash >> 31))
  }
}

/// The valid results of recovery: the acknowledged state plus any prefix of the pending requests.
struct RecoveryExpectation: Hashable, Sendable {
  /// The valid logs in request order, starting with the acknowledged log.
  var logs: [LogModel]
  var hardStates: [HardState]
}
