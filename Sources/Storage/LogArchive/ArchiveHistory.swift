public import LogFormat

/// Identifies a sequence of entries in which an index always refers to the same entry.
///
/// A history is named after its newest epoch: a term of a cluster, or what follows an open or a
/// truncation of a standalone log. Its ID therefore changes as it grows. An archive has several
/// histories only after a fork, when a log was copied, rolled back or truncated.
public struct ArchiveHistory: Hashable, Sendable, LosslessStringConvertible {
  /// The group ID of the cluster or log.
  public let group: UID
  package var epoch: UInt64 = 0
  /// Whether this is the history of a cluster rather than a standalone log.
  public let isCluster: Bool

  package init(group: UID, isCluster: Bool) { (self.group, self.isCluster) = (group, isCluster) }

  /// Parses the format of `description`.
  public init?(_ text: String) {
    let parts = text.utf8.split(separator: UInt8(ascii: ".")).map { Substring($0) }
    isCluster = text.hasPrefix("cluster-")
    guard parts.count == 2, isCluster || text.hasPrefix("log-"),
      let group = UID(String(parts[0].drop { $0 != "-" })), let epoch = UInt64(parts[1], radix: 16)
    else { return nil }
    (self.group, self.epoch) = (group, epoch)
  }

  /// The ID, in the form `cluster-<group ID>.<epoch>` or `log-<group ID>.<epoch>`.
  public var description: String { "\(directory).\(Hex.string(epoch))" }

  /// The directory of all histories of the group.
  var directory: String { "\(isCluster ? "cluster" : "log")-\(group)" }

  func with(epoch: UInt64) -> Self {
    var history = self
    history.epoch = epoch
    return history
  }

  /// Returns whether a directory holds objects, in this format or an earlier one.
  package static func isDirectory(_ name: some StringProtocol) -> Bool {
    Self("\(name).0") != nil || isOldDirectory(name)
  }

  static func isOldDirectory(_ name: some StringProtocol) -> Bool {
    // The directory of a hosted group has an @, and its name can begin with an ID.
    UID(String(name.prefix { $0 != "." })) != nil && !name.contains("@")
  }
}
