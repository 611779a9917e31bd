internal import DequeModule
package import LogFormat

/// Tracks which parts of the log hold live stream records.
///
/// The log is divided into extents by payload size, so the division is the same on all replicas
/// although their segment files differ.
///
/// Invariant: every extent has a live record, and every live record is in an extent.
package struct LogUsage: Sendable {
  /// The entries from `firstIndex` up to the next extent.
  package struct Extent: Hashable, Sendable {
    package let firstIndex: LogIndex
    package fileprivate(set) var liveBytes: Int
  }

  /// The amount of log after which a new extent starts.
  let extentBytes: Int
  private var table = Deque<Extent>()
  /// The amount of log in the last extent.
  var tailBytes = 0
  /// The size that the live records would have in relocation entries.
  package private(set) var liveBytes = 0 {
    didSet { changedBytes += abs(liveBytes - oldValue) }
  }
  /// The total size of the bodies that `add` has received.
  package private(set) var addedBodyBytes = 0
  /// The sum of the changes to `liveBytes` since the last `summarize`.
  private var changedBytes = 0
  /// The extents as of a recent entry, merged up to a 16,384th of the live data. The budget treats
  /// each as indivisible, and that share stays below a step even at LZ4's best ratio.
  package private(set) var summary: [(firstIndex: LogIndex, bytes: Int)] = []
  /// The garbage that had to move with the records of each extent. `summary` counts it as live until
  /// that extent changes. Snapshots omit it, which costs another move after a restart.
  private var gapBytes: [LogIndex: Int] = [:]
  /// The position of the extent of the latest removal, which the next one usually shares.
  private var positionHint = 0

  /// An allowance for the framing and padding of each entry.
  private static let entryOverheadBytes = 2048
  /// The position and the lengths of a packed record in a relocation entry.
  private static let recordOverheadBytes = 24

  init(extentBytes: Int) { self.extentBytes = extentBytes }

  /// The extents, oldest first.
  package var extents: some RandomAccessCollection<Extent> { table }
  /// The first index that the log must keep, or `nil` if it holds no live record.
  package var firstIndex: LogIndex? { table.first?.firstIndex }

  /// Returns the share of a record in `liveBytes`. `key` is the key of its stream.
  static func bytes(of location: RecordLocation, key: [UInt8]) -> Int {
    Int(location.size) + key.count + recordOverheadBytes
  }

  /// Counts an entry of any kind, after it has been applied.
  mutating func didApplyEntry(bytes: Int) {
    tailBytes = min(tailBytes + bytes + Self.entryOverheadBytes, extentBytes)
    // A summary visits every extent, so it waits for a change of about a thousandth.
    if changedBytes > max(table.count * (extentBytes >> 10), extentBytes / 16) { summarize() }
  }

  mutating func summarize() {
    summary = []
    for extent in table {
      let bytes = extent.liveBytes + (gapBytes[extent.firstIndex] ?? 0)
      if let last = summary.last, last.bytes + bytes <= liveBytes >> 14 {
        summary[summary.count - 1].bytes += bytes
      } else {
        summary.append((extent.firstIndex, bytes))
      }
    }
    changedBytes = 0
  }

  /// Adds a record of the entry that is being applied.
  mutating func add(_ location: RecordLocation, key: [UInt8]) {
    if table.isEmpty || tailBytes >= extentBytes {
      appendExtent(at: location.index)
      tailBytes = 0
    }
    let bytes = Self.bytes(of: location, key: key)
    table[table.count - 1].liveBytes += bytes
    addedBodyBytes += Int(location.size)
    liveBytes += bytes
  }

  mutating func addGaps(bytes: Int) {
    gapBytes[table[table.count - 1].firstIndex, default: 0] += bytes
    changedBytes += bytes
  }

  mutating func remove(_ location: RecordLocation, key: [UInt8]) {
    remove(Self.bytes(of: location, key: key), at: position(of: location.index))
  }

  /// Removes the records of a chunk, without decoding them if they are all in one extent.
  mutating func remove(_ chunk: RecordChunk, key: [UInt8]) {
    let i = position(of: chunk.indexMin)
    if i == position(of: chunk.indexMax) {
      remove(chunk.bodyBytes + chunk.count * (key.count + Self.recordOverheadBytes), at: i)
    } else {
      for record in chunk.records { remove(record.location, key: key) }
    }
  }

  private mutating func remove(_ bytes: Int, at i: Int) {
    positionHint = i
    if !gapBytes.isEmpty { changedBytes += gapBytes.removeValue(forKey: table[i].firstIndex) ?? 0 }
    liveBytes -= bytes
    table[i].liveBytes -= bytes
    guard table[i].liveBytes == 0 else { return }
    table.remove(at: i)
    if i == table.count { tailBytes = extentBytes }
  }

  /// Returns the position of the extent that contains `index`, or -1.
  private func position(of index: LogIndex) -> Int {
    let i = positionHint
    if i + 1 < table.count, table[i].firstIndex <= index, index < table[i + 1].firstIndex {
      return i
    }
    return table.lowerBound { $0.firstIndex <= index } - 1
  }

  // MARK: Restoring

  /// Adds an empty extent after all others.
  mutating func appendExtent(at index: LogIndex) {
    table.append(Extent(firstIndex: index, liveBytes: 0))
  }

  /// Adds a record from a snapshot. Returns `false` if its location is not in any extent.
  mutating func restore(_ location: RecordLocation, key: [UInt8]) -> Bool {
    let bytes = Self.bytes(of: location, key: key)
    liveBytes += bytes
    let i = position(of: location.index)
    if i >= 0 { table[i].liveBytes += bytes }
    return i >= 0
  }
}
