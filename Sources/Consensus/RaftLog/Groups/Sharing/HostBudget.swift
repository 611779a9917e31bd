/// Divides a host's disk space, cache memory and descriptors among its groups. Sizes are in bytes.
///
/// A group *claims* its files, or its live data if that is more, as it is before a snapshot. Each
/// group gets a margin in proportion to its claim, so all of them become full at about the same time,
/// and each can still delete data then. The groups that are awake share the rest. When nothing is left,
/// the host asks all groups to release the space that they can spare.
package struct HostBudget: Sendable {
  package struct Account: Sendable {
    fileprivate var (usedBytes, claimBytes) = (0, 0)
    fileprivate var isAwake = false
    package fileprivate(set) var keepsFilesOpen = false

    package init() {}
  }

  /// Added to each claim, so that the margin of an empty group holds a few segments.
  private static let claimBytesMin = 4 << 20
  /// The largest margin, as a share of the claim. A `SpaceBudget` is full below 10/54.
  private static let marginMax = 0.25

  private let (cacheBytes, openGroupsMax): (Int, Int)
  /// The files of all groups and the free space, or nil if there is no limit.
  private var capacity: Int?
  package private(set) var usedBytes = 0
  private var (claimBytes, groupCount, awakeCount, openCount) = (0, 0, 0, 0)

  package init(cacheBytes: Int, openGroupsMax: Int) {
    (self.cacheBytes, self.openGroupsMax) = (cacheBytes, openGroupsMax)
  }

  /// Whether the margins would still suffice with one more group.
  package var hasRoomForGroup: Bool {
    capacity.map { $0 - claimBytes > (weight + Self.claimBytesMin) / 5 } ?? true
  }

  /// The space above the floor that no file takes.
  var freeBytes: Int { (capacity ?? 0) - usedBytes }

  private var weight: Int { claimBytes + groupCount * Self.claimBytesMin }

  package mutating func record(freeBytes: UInt64, floorBytes: Int) {
    capacity = freeBytes < SpaceBudget.unlimited / 2 ? usedBytes + Int(freeBytes) - floorBytes : nil
  }

  package mutating func setAwake(_ isAwake: Bool, _ account: inout Account) {
    if exchange(&account.isAwake, with: isAwake) != isAwake { awakeCount += isAwake ? 1 : -1 }
    if account.keepsFilesOpen { openCount -= 1 }
    account.keepsFilesOpen = isAwake && openCount < openGroupsMax
    if account.keepsFilesOpen { openCount += 1 }
  }

  /// Updates a group's claim, and returns its capacity and the size of its cache.
  package mutating func grant(to account: inout Account, usedBytes used: Int, liveBytes: Int)
    -> (disk: Int, cache: Int)
  {
    let claim = max(used, liveBytes, 1)
    // The last measurement did not count the files of a group that was not running.
    if account.claimBytes == 0 {
      (groupCount, capacity) = (groupCount + 1, capacity.map { $0 + used })
    }
    usedBytes += used - exchange(&account.usedBytes, with: used)
    claimBytes += claim - exchange(&account.claimBytes, with: claim)
    setAwake(account.isAwake, &account)
    let disk = capacity.map { capacity in
      let spare = Double(capacity - claimBytes)
      let margin = min(spare / Double(weight), Self.marginMax)
      // One share stays free for a group that wakes.
      let share = (spare - margin * Double(weight)) / Double(awakeCount + 1)
      return max(claim + Int(margin * Double(claim + Self.claimBytesMin) + share), used)
    }
    return (disk ?? SpaceBudget.unlimited, cacheBytes / max(awakeCount, 1))
  }

  package mutating func close(_ account: inout Account) {
    setAwake(false, &account)
    if account.claimBytes > 0 { groupCount -= 1 }
    capacity? -= account.usedBytes
    usedBytes -= account.usedBytes
    claimBytes -= account.claimBytes
    account = Account()
  }
}
