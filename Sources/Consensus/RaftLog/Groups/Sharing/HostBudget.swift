/// Divides a host's disk space, cache memory and descriptors among its groups. Sizes are in bytes.
///
/// A group *claims* its files, or the most that its live data can be if that is more. Each
/// group gets a margin in proportion to its claim, so all of them become full at about the same time,
/// and each can still delete data then. All groups share one half of the rest, and those that are awake
/// *borrow* the other, so the grants never exceed the disk. When little is left, the host asks all
/// groups to release the space that they can spare. Their holds on the log end only when it is full.
package struct HostBudget: Sendable {
  package struct Account: Sendable {
    fileprivate var (usedBytes, claimBytes, borrowedBytes, unsyncedBytes) = (0, 0, 0, 0)
    fileprivate var isAwake = false
    package fileprivate(set) var keepsFilesOpen = false

    package init() {}
  }

  /// Added to each claim, so that the margin of an empty group holds a few segments.
  private static let claimBytesMin = 4 << 20
  /// The largest margin, as a share of the claim. A `SpaceBudget` is full below 10/54.
  private static let marginMax = 0.25

  /// The number of groups whose entries can wait for the disk, if each has all that a leader sends.
  private static let backlogsMax = 32

  private let (cacheBytes, backlogBytes, openGroupsMax): (Int, Int, Int)
  /// The files of all groups and the free space, or nil if there is no limit.
  private var capacity: Int?
  package private(set) var usedBytes = 0
  private(set) var awakeCount = 0
  private var (claimBytes, groupCount, openCount) = (0, 0, 0)
  /// The totals of the groups that are awake.
  private var (borrowedBytes, unsyncedBytes) = (0, 0)

  /// `backlogBytes` is what a leader sends to a follower without an acknowledgement.
  package init(cacheBytes: Int, backlogBytes: Int, openGroupsMax: Int) {
    (self.cacheBytes, self.openGroupsMax) = (cacheBytes, openGroupsMax)
    self.backlogBytes = min(backlogBytes, 8 << 20)
  }

  /// Whether followers may receive further entries before the disk has taken some.
  var acceptsEntries: Bool { unsyncedBytes < Self.backlogsMax * backlogBytes }

  /// Whether the margins would still suffice with one more group.
  package var hasRoomForGroup: Bool {
    capacity.map { $0 - claimBytes > (weight + Self.claimBytesMin) / 5 } ?? true
  }

  /// Whether the groups claim over half of the disk, and leave too little for an entry of this size.
  ///
  /// A group that wakes borrows a quarter of the rest. It may have to keep two thirds of that free,
  /// and an entry counts twice.
  func isShort(forEntryBytes bytes: Int) -> Bool {
    let taken = claimBytes + Int(Self.marginMax * Double(weight))
    return capacity.map { $0 - taken < min(24 * bytes, taken) } ?? false
  }

  /// The space above the floor that no file takes.
  var freeBytes: Int { (capacity ?? 0) - usedBytes }

  private var weight: Int { claimBytes + groupCount * Self.claimBytesMin }

  package mutating func record(freeBytes: UInt64, floorBytes: Int) {
    capacity = freeBytes < SpaceBudget.unlimited / 2 ? usedBytes + Int(freeBytes) - floorBytes : nil
  }

  package mutating func setAwake(_ isAwake: Bool, _ account: inout Account) {
    if exchange(&account.isAwake, with: isAwake) != isAwake { count(account, isAwake ? 1 : -1) }
    if account.keepsFilesOpen { openCount -= 1 }
    account.keepsFilesOpen = isAwake && openCount < openGroupsMax
    if account.keepsFilesOpen { openCount += 1 }
  }

  private mutating func count(_ account: Account, _ sign: Int) {
    awakeCount += sign
    borrowedBytes += sign * account.borrowedBytes
    unsyncedBytes += sign * account.unsyncedBytes
  }

  /// Updates a group's claim, and returns its capacity and the size of its cache once it is awake.
  package mutating func grant(
    to account: inout Account, usedBytes used: Int, liveBytes: Int, unsyncedBytes: Int
  ) -> (disk: Int, cache: Int) {
    let claim = max(used, liveBytes, 1)
    // The last measurement did not count the files of a group that was not running.
    if account.claimBytes == 0 {
      (groupCount, capacity) = (groupCount + 1, capacity.map { $0 + used })
    }
    usedBytes += used - exchange(&account.usedBytes, with: used)
    claimBytes += claim - exchange(&account.claimBytes, with: claim)
    setAwake(account.isAwake, &account)
    if account.isAwake { count(account, -1) }
    defer { if account.isAwake { count(account, 1) } }
    account.unsyncedBytes = min(unsyncedBytes, backlogBytes)
    let cache = cacheBytes / (awakeCount + 1)
    guard let capacity else { return (SpaceBudget.unlimited, cache) }
    let spare = Double(capacity - claimBytes)
    let margin = min(spare / Double(weight), Self.marginMax)
    let half = Int(spare - margin * Double(weight)) / 2
    // Something always remains for a group that wakes.
    account.borrowedBytes = max(min(half / (awakeCount + 1), (half - borrowedBytes) / 2), 0)
    // A grant can shrink after a leader has admitted entries by it, and they block their group.
    if unsyncedBytes <= 2 * half - borrowedBytes {
      account.borrowedBytes = max(account.borrowedBytes, unsyncedBytes)
    }
    let share = half / groupCount + account.borrowedBytes
    return (max(claim + Int(margin * Double(claim + Self.claimBytesMin)) + share, used), cache)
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
