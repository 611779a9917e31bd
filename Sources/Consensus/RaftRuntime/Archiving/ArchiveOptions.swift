public import LogArchive

/// The destination and schedule of continuous archiving.
///
///     configuration.archive = ArchiveOptions(store: DirectoryArchiveStore(path: "/mnt/archive"))
///
/// Give all members the same store. The leader uploads committed entries and occasional snapshots,
/// and every member keeps the entries that the archive lacks, up to `unarchivedBytesMax`.
///
/// The node calls the store from one thread of its own, and nothing waits for that thread. A call
/// that is in progress when the node stops may therefore return after `ClusterNode.run()` has.
public struct ArchiveOptions: Sendable {
  /// The store that holds the archive.
  public var store: any ArchiveStore
  /// The time between uploads while there are new entries. The default is 10 seconds.
  ///
  /// The leader uploads earlier once 4 MiB of entries are waiting.
  public var interval = Duration.seconds(10)
  /// How far back the archive stays restorable, or `nil` to delete nothing. The default is 7 days.
  public var retention: Duration? = .seconds(7 * 86400)
  /// The size of the log that a node keeps only for the archive. The default is 1 GiB.
  ///
  /// Beyond this limit, or if the disk or the quota is nearly full, the node compacts its log as
  /// usual. The archive then continues from a later snapshot and has a gap.
  public var unarchivedBytesMax = 1 << 30

  /// Creates the default options for a store.
  public init(store: any ArchiveStore) { self.store = store }

  /// Describes the first invalid option, if there is one.
  package var problem: String? {
    if !(.milliseconds(1) ... .seconds(86400)).contains(interval) {
      return "the archive interval is \(interval); use a value from 1 millisecond to 1 day"
    }
    if let retention, !(.milliseconds(1) ... .seconds(Int32.max)).contains(retention) {
      return "the archive retention is \(retention); use a value from 1 millisecond to 68 years"
    }
    guard unarchivedBytesMax < 0 else { return nil }
    return "unarchivedBytesMax is \(unarchivedBytesMax); use 0 or more bytes"
  }
}
