public import LogFormat

/// An immutable object in an archive. Its name encodes every property except the size:
///
///     <history>/<kind>-<previous index>-<last index>-<previous term>-<last term>-<time>-<checksum>
///
/// Indices have 20 digits, so that a directory listing is in log order.
public struct ArchiveObject: Hashable, Sendable {
  /// The contents of an object. Snapshots and starts are the *bases* from which a restore begins.
  public enum Kind: String, Sendable {
    /// The batches that contain exactly the entries after `previous` through `last`.
    case entries
    /// An unmodified snapshot file at `last`, which retains the entries after `previous`.
    case snapshot
    /// An empty object, which records that a log without a snapshot starts after `last`.
    case start
  }

  /// The history that the object belongs to.
  public let history: ArchiveHistory
  /// The contents of the object.
  public let kind: Kind
  /// The position before the first contained or retained entry. The term is 0 for `entries`.
  public let previous: LogPosition
  /// The position of the last entry that the object contains or summarizes.
  public let last: LogPosition
  /// The writer's clock, in milliseconds since the Unix epoch, after `last` was committed.
  public let time: UInt64
  /// The CRC32C of the object. For a snapshot, it excludes the footer.
  public let checksum: UInt32
  /// The size in bytes.
  public let size: Int

  /// The entries that the object contains, or that a base retains.
  public var indices: Range<LogIndex> { previous.index + 1..<last.index + 1 }

  /// The name of the object in its store.
  public var name: String {
    func padded(_ index: LogIndex) -> String {
      String(repeating: "0", count: 20 - "\(index)".count) + "\(index)"
    }
    return "\(history)/\(kind)-\(padded(previous.index))-\(padded(last.index))-\(previous.term)-"
      + "\(last.term)-\(time)-\(Hex.string(checksum))"
  }
}

extension ArchiveObject {
  /// A restored cluster starts above every archived term, and needs terms for its elections.
  private static let termMax: Term = 1 << 48

  /// Parses a name. Returns `nil` unless it is the canonical name of a valid object.
  package init?(name: String, size: Int) {
    let parts = name.utf8.split(separator: UInt8(ascii: "/"))
    guard parts.count == 2, let history = ArchiveHistory(String(Substring(parts[0]))) else {
      return nil
    }
    let fields = parts[1].split(separator: UInt8(ascii: "-")).map { Substring($0) }
    guard fields.count == 7, let kind = Kind(rawValue: String(fields[0])),
      let checksum = UInt32(fields[6], radix: 16)
    else { return nil }
    let numbers = fields[1...5].compactMap { UInt64($0) }.filter { $0 < Layout.indexMax }
    guard numbers.count == 5, numbers[0] + (kind == .entries ? 1 : 0) <= numbers[1],
      max(numbers[2], numbers[3]) <= Self.termMax
    else { return nil }
    // A start has no contents that could be verified, and a cluster always starts at index 0.
    guard kind != .start || numbers[0] == numbers[1] && (!history.isCluster || numbers[1] == 0)
    else { return nil }
    self.init(
      history: history, kind: kind, previous: LogPosition(term: numbers[2], index: numbers[0]),
      last: LogPosition(term: numbers[3], index: numbers[1]), time: numbers[4], checksum: checksum,
      size: size)
    guard self.name == name else { return nil }
  }
}
