package import LogFormat

// The group ID of a recovered cluster encodes its origin. The first member can therefore recognize
// a database of the old cluster, and knows how many of its entries the new cluster shares, without
// another file that would have to be checksummed and repaired.
extension UID {
  /// Derives the group ID of a cluster that continues the log of `ancestor` after `lastIndex`.
  ///
  /// The result is as random as `incarnation`, which identifies the new cluster's first member.
  package init(inheritingFrom ancestor: UID, through lastIndex: LogIndex, by incarnation: UID) {
    self.init(
      high: ancestor.high ^ incarnation.high, low: ancestor.low ^ incarnation.low ^ lastIndex)
  }

  /// Derives the incarnation of the first member of a restored or recovered cluster, whose
  /// configuration entry is at `index`.
  init(foundingAt index: LogIndex, random: UInt64) {
    self.init(high: random, low: random.byteSwapped ^ index)
  }

  /// Returns whether this member restored or recovered its cluster with the configuration at `index`.
  package func isFounder(ofConfigurationAt index: LogIndex) -> Bool {
    self == UID(foundingAt: index, random: high)
  }

  /// Returns the last index that this cluster shares with `ancestor`, or `nil` unless the member
  /// with this incarnation was recovered from `ancestor`.
  package func lastIndex(inheritedFrom ancestor: UID, by incarnation: UID) -> LogIndex? {
    high == ancestor.high ^ incarnation.high ? low ^ ancestor.low ^ incarnation.low : nil
  }
}
