// EntryStream: entries under ids that only grow, added behind the last one and removed from the first.
//
// What must always hold: the last id stays when its entry goes: no id is given twice.

package struct EntryStream: Hashable, Sendable {
  package struct Entry: Hashable, Sendable {
    package var id: StreamID
    /// Names and values, one behind the other.
    package var fields: [[UInt8]]

    package init(id: StreamID, fields: [[UInt8]]) {
      self.id = id
      self.fields = fields
    }
  }

  /// Oldest first, none of them empty: a copy of the stream shares all but the ones that change.
  private var chunks: [[Entry]] = []
  package private(set) var count = 0
  /// The latest id that was ever given.
  private(set) var lastID = StreamID.min

  private static let chunkMax = 128

  package init() {}

  /// Some of its entries, one behind the other.
  struct Piece {
    var entries: [Entry]
    /// The latest id that was given up to here: the last entries may have gone.
    var lastID: StreamID
  }

  /// All of it, the oldest entries first.
  var pieces: [Piece] {
    var pieces = chunks.map { Piece(entries: $0, lastID: $0[$0.count - 1].id) }
    if pieces.last?.lastID != lastID { pieces.append(Piece(entries: [], lastID: lastID)) }
    return pieces
  }

  /// Puts a piece behind what is there.
  ///
  /// - Returns: false where ids do not grow; then some of it may be there.
  mutating func add(_ piece: Piece) -> Bool {
    for entry in piece.entries {
      guard entry.id > lastID else { return false }
      append(entry)
    }
    guard piece.lastID >= lastID else { return false }
    lastID = piece.lastID
    return true
  }

  package mutating func append(_ entry: Entry) {
    precondition(entry.id > lastID, "ids only grow")
    if chunks.last.map({ $0.count < Self.chunkMax }) ?? false {
      chunks[chunks.count - 1].append(entry)
    } else {
      chunks.append([entry])
    }
    count += 1
    lastID = entry.id
  }

  /// Removes the oldest entries.
  package mutating func removeFirst(_ wanted: Int) {
    var rest = min(wanted, count)
    count -= rest
    let whole = chunks.prefix { chunk in
      guard chunk.count <= rest else { return false }
      rest -= chunk.count
      return true
    }.count
    chunks.removeFirst(whole)
    if rest > 0 { chunks[0].removeFirst(rest) }
  }

  /// How many entries have an id before `id`.
  package func count(before id: StreamID) -> Int {
    let whole = chunks.prefix { $0[$0.count - 1].id < id }
    let first = whole.reduce(0) { $0 + $1.count }
    return first + (whole.count < chunks.count ? chunks[whole.count].firstIndex(from: id) : 0)
  }

  /// Entries of `range`, `limit` at most, the oldest first or the newest.
  package func entries(in range: ClosedRange<StreamID>, limit: Int, isReversed: Bool) -> [Entry] {
    var found: [Entry] = []
    if isReversed {
      for chunk in chunks.reversed() where chunk[0].id <= range.upperBound {
        for entry in chunk.reversed() where entry.id <= range.upperBound {
          guard entry.id >= range.lowerBound, found.count < limit else { return found }
          found.append(entry)
        }
      }
    } else {
      for chunk in chunks[firstChunk(from: range.lowerBound)...] {
        for entry in chunk[chunk.firstIndex(from: range.lowerBound)...] {
          guard entry.id <= range.upperBound, found.count < limit else { return found }
          found.append(entry)
        }
      }
    }
    return found
  }

  /// The first chunk that has an entry with this id or a later one.
  private func firstChunk(from id: StreamID) -> Int {
    var (low, high) = (0, chunks.count)
    while low < high {
      let middle = (low + high) / 2
      if chunks[middle][chunks[middle].count - 1].id < id {
        low = middle + 1
      } else {
        high = middle
      }
    }
    return low
  }
}

extension [EntryStream.Entry] {
  fileprivate func firstIndex(from id: StreamID) -> Int {
    firstIndex { $0.id >= id } ?? count
  }
}
