/// The space in which a node can keep data for others, without taking any from its own writes.
///
/// All values are in bytes.
struct SpareSpace {
  /// The size of the entries that the node needs itself.
  let liveLogBytes: Int
  /// The size of all entries for which the quota has space.
  let logBytesMax: Int
  /// The space on the disk that the node does not need.
  let diskBytes: Int

  /// Returns whether the node can keep the last `logBytes` of its log, and older snapshots of
  /// `snapshotBytes`.
  func fits(logBytes: Int, snapshotBytes: Int) -> Bool {
    let log = max(logBytes, liveLogBytes)
    return log <= logBytesMax && log - liveLogBytes + snapshotBytes <= diskBytes
  }
}
