import LogBuffers
public import LogFormat

/// An immutable object in an archive. Its name encodes every property except the size, and ends with
/// its own checksum. See `Docs/Internals/Archive.md`.
public struct ArchiveObject: Hashable, Sendable {
  /// The contents of an object. Snapshots and starts are the *bases* from which a restore begins.
  public enum Kind: String, Sendable {
    /// The batches that contain exactly the entries after `previous` through `last`.
    case entries
    /// An unmodified snapshot file at `last`, which retains the entries after `previous`.
    case snapshot
    /// An empty object: a log without a snapshot started after `previous` when it ended at `last`.
    case start
    /// An empty object: `history` continues an earlier epoch after `last`.
    case epoch
    /// An empty object: an operator has given up `history`, which then ended at `last`.
    case abandoned
  }

  /// The first history that the object belongs to. Those that continue it can share the object.
  public let history: ArchiveHistory
  /// The contents of the object.
  public let kind: Kind
  /// The CRC32C of the object. For a snapshot, it excludes the footer.
  public internal(set) var checksum: UInt32 = 0
  /// The position before the first contained or retained entry. The term is 0 except in a base.
  public let previous: LogPosition
  /// The position of the last entry that the object contains or summarizes.
  public let last: LogPosition
  /// The earliest and the latest time of the entries, or the time at which a base was made.
  public internal(set) var times = LogTime.epoch...LogTime.epoch
  /// The size in bytes.
  public internal(set) var size = 0
  /// The epoch that an object of the kind `epoch` continues. For the entries of a standalone log, the
  /// last index that it had trimmed when they were copied. For its snapshot, the number of earlier
  /// ones at the same index.
  var parent: UInt64 = 0

  /// The entries that the object contains, or that a base retains.
  public var indices: Range<LogIndex> { previous.index + 1..<last.index + 1 }

  var isBase: Bool { kind == .snapshot || kind == .start }
  /// Whether the object describes a history instead of holding a part of it.
  var isMark: Bool { kind == .epoch || kind == .abandoned }
  /// Orders bases by age. A log that has had a snapshot always needs one.
  var rank: (Int, LogIndex, UInt64, LogIndex) {
    kind == .snapshot ? (1, last.index, parent, previous.index) : (0, previous.index, 0, 0)
  }

  /// The name of the object in its store.
  public var name: String {
    // With equal widths, a directory listing is in log order.
    func padded(_ index: LogIndex) -> String {
      String(repeating: "0", count: 20 - "\(index)".count) + "\(index)"
    }
    let fields =
      "\(history.directory)/\(kind.rawValue)-\(padded(previous.index))-\(padded(last.index))-"
      + "\(previous.term)-\(last.term)-\(times.lowerBound.milliseconds)-"
      + "\(times.upperBound.milliseconds)-\(Hex.string(history.epoch))-"
      + "\(String(parent, radix: 16))-\(Hex.string(checksum))"
    let bytes = Bytes(fields)
    return "\(fields)-\(Hex.string(CRC32C.checksum(bytes.span)))"
  }

  static func areOrdered(_ a: Self, _ b: Self) -> Bool {
    (a.last.index, a.times.upperBound) == (b.last.index, b.times.upperBound)
      ? a.name < b.name : (a.last.index, a.times.upperBound) < (b.last.index, b.times.upperBound)
  }
}

extension ArchiveObject {
  /// A restored cluster starts above every archived term, and needs terms for its elections.
  private static let termMax: Term = 1 << 48

  init(_ kind: Kind, of history: ArchiveHistory, at index: LogIndex, parent: UInt64 = 0) {
    let position = LogPosition(index: index)
    self.init(history: history, kind: kind, previous: position, last: position, parent: parent)
  }

  /// Parses a name. Returns `nil` unless it is the canonical name of a valid object.
  package init?(name: String, size: Int) {
    let parts = name.utf8.split(separator: UInt8(ascii: "/"))
    let fields = parts.last?.split(separator: UInt8(ascii: "-")).map { Substring($0) } ?? []
    guard fields.count == 11, let kind = Kind(rawValue: String(fields[0])),
      let history = ArchiveHistory("\(Substring(parts[0])).\(fields[7])"),
      let parent = UInt64(fields[8], radix: 16), let checksum = UInt32(fields[9], radix: 16)
    else { return nil }
    let numbers = fields[1...6].compactMap { UInt64($0) }.filter { $0 <= Layout.indexMax }
    guard numbers.count == 6, numbers[0] + (kind == .entries ? 1 : 0) <= numbers[1],
      numbers[1] < Layout.indexMax, numbers[4] <= numbers[5]
    else { return nil }
    // A start has no contents that could be verified, and a cluster always starts at index 0.
    if history.isCluster,
      kind == .start && numbers[1] > 0 || max(numbers[2], numbers[3]) > Self.termMax
    {
      return nil
    }
    self.init(
      history: history, kind: kind, checksum: checksum,
      previous: LogPosition(term: numbers[2], index: numbers[0]),
      last: LogPosition(term: numbers[3], index: numbers[1]),
      times: LogTime(milliseconds: numbers[4])...LogTime(milliseconds: numbers[5]), size: size,
      parent: parent)
    guard self.name == name else { return nil }
  }
}
