package import LogFormat
package import Raft

/// Identifies the contents of a log entry without storing a payload.
package enum CoreEntry: Hashable, Sendable {
  /// A client entry, identified by the proposing node, the request and its offset in the proposal.
  case proposal(NodeID, RequestID, Int)
  case noop
  case configuration(Configuration)
}

/// A simulated log entry and its term.
package struct CoreRecord: Hashable, Sendable {
  package var term: Term
  package var entry: CoreEntry

  /// Returns a synthetic entry for tests. Entries with the same term and index are equal.
  package static func scripted(_ term: Term, at index: LogIndex) -> CoreRecord {
    CoreRecord(term: term, entry: .proposal(0, RequestID(rawValue: index), 0))
  }
}

/// A state machine whose state is a hash chain over all applied entries.
package struct CoreState: Hashable, Sendable {
  package var applied: LogIndex
  package var chainHash: UInt64

  package init(applied: LogIndex = 0, chainHash: UInt64 = 0) {
    self.applied = applied
    self.chainHash = chainHash
  }

  mutating func apply(_ record: CoreRecord, at index: LogIndex) {
    precondition(index == applied + 1, "entries must be applied in order")
    applied = index
    var mixed = SplitMix64(seed: chainHash ^ record.fingerprint ^ index)
    chainHash = mixed.next()
  }
}

/// A Raft message and the payload that the transport would attach to it.
package struct CorePacket: Sendable {
  package var envelope: Envelope
  /// The entries of an AppendEntries request or, for a segment chunk, of the entire segment.
  package var records: [CoreRecord] = []
  /// For a snapshot chunk, the state in the snapshot.
  package var state: CoreState?

  package init(envelope: Envelope) { self.envelope = envelope }

  /// Creates a packet for a handwritten message and attaches matching synthetic entries.
  package init(scripted envelope: Envelope) {
    self.envelope = envelope
    if case .chunk(let chunk) = envelope.message, case .segment(let info) = chunk.file {
      records = Self.scripted(info)
    }
    guard case .append(let request) = envelope.message, let entries = request.entries else {
      return
    }
    for index in entries.indices {
      let run = entries.runs.last { $0.firstIndex <= index }!
      var record = CoreRecord.scripted(run.term, at: index)
      if let entry = entries.configurations.first(where: { $0.index == index }) {
        record.entry = .configuration(entry.configuration)
      }
      records.append(record)
    }
  }
}

extension CorePacket {
  /// Returns synthetic entries for a segment. The result is empty if the segment has no entries or
  /// if its last index is 1000 or higher.
  ///
  /// The last entry has the term of `info.last`. The others have the term of `info.previous`,
  /// raised to at least 1 and then capped at the last entry's term.
  private static func scripted(_ info: SegmentInfo) -> [CoreRecord] {
    guard info.last.index > info.previous.index, info.last.index < 1000 else { return [] }
    return (info.previous.index + 1...info.last.index).map { index in
      let term = index == info.last.index ? info.last.term : max(info.previous.term, 1)
      return .scripted(min(term, info.last.term), at: index)
    }
  }
}

/// An in-memory log. `base` is the position of the last compacted entry.
struct CoreLog {
  var base = LogPosition()
  var records: [CoreRecord] = []

  var last: LogIndex { base.index + LogIndex(records.count) }

  subscript(index: LogIndex) -> CoreRecord? {
    index > base.index && index <= last ? records[Int(index - base.index) - 1] : nil
  }

  mutating func replace(from first: LogIndex, with newRecords: [CoreRecord]) {
    precondition(first > base.index && first <= last + 1, "append index is out of range")
    records.removeLast(Int(last - (first - 1)))
    records += newRecords
  }

  mutating func compact(through index: LogIndex) {
    guard index > base.index else { return }
    let term = self[index]!.term
    records.removeFirst(Int(index - base.index))
    base = LogPosition(term: term, index: index)
  }

  /// Resets the log to start after `position`. Later entries are kept only if the log has a
  /// matching entry at that position. Does nothing if the position is already compacted.
  mutating func reset(at position: LogPosition) {
    if self[position.index]?.term == position.term {
      compact(through: position.index)
    } else if base.index < position.index {
      base = position
      records = []
    }
  }

  func term(at index: LogIndex) -> Term? {
    index == base.index ? base.term : self[index]?.term
  }
}

extension CoreRecord {
  /// A deterministic hash of the term and the entry.
  var fingerprint: UInt64 {
    var mixed = SplitMix64(seed: term)
    switch entry {
    case .noop: return mixed.next()
    case .proposal(let node, let id, let i):
      var inner = SplitMix64(seed: mixed.next() ^ node << 48 ^ id.rawValue << 16 ^ UInt64(i))
      return inner.next()
    case .configuration(let configuration):
      var sum = mixed.next()
      for member in configuration.members {
        var inner = SplitMix64(seed: sum ^ member.id << 8 ^ UInt64(member.suffrage.rawValue))
        sum = inner.next()
      }
      return sum
    }
  }
}
