/// What a request does to the disk, which determines how much space it must leave free.
package enum SpaceUse: UInt8, Sendable, CaseIterable {
  /// It can add data.
  case growth
  /// It adds records or entries that can only be moved or freed together, and so must fit in a step.
  case records
  /// It adds only what draining needs: pending records, consumers, stored replies or settings.
  case delivery
  /// It adds no data. It is never rejected for lack of space, whether or not it frees any.
  case deletion
  /// It moves live records.
  case cleaning
  /// It adds at most a consumer or a short reply, in order to process records that are already pending.
  case claim
  /// It deletes all data. This remains possible if wrong estimates have used up the other reserves.
  case reset

  package var addsData: Bool { self == .growth || self == .records }

  func reservedBytes(step: Int) -> Int {
    switch self {
    case .growth, .records: 8 * step
    // The last request may overdraw its share, down to that of the claims.
    case .delivery: 6 * step + step / 4
    case .claim: 5 * step
    case .deletion, .reset: 4 * step
    case .cleaning: step
    }
  }
}

/// The disk space of one member, by which a leader admits requests. Sizes are in bytes.
public struct SpaceReport: Hashable, Sendable {
  /// A member's answer to a request, from worst to best.
  package enum Admission: Comparable, Sendable {
    case tooLarge(limit: Int)
    case full
    /// The deletion does not fit, but only a deletion can help.
    case lastResort
    /// The request fits once space has been reclaimed.
    case wait
    case accept
  }

  /// The space that remains after the next snapshot has been written. It can be negative.
  package var freeBytes = SpaceBudget.unlimited
  /// The value that `freeBytes` will reach without further deletions.
  package var promisedBytes = 0
  /// The space beyond `freeBytes` that only the cleaner may use.
  package var cleanerBytes = 0
  /// The space that remains without a further snapshot, less what elections need. It is not sent.
  package var unusedBytes = SpaceBudget.unlimited
  package var stepBytes = SpaceBudget.unlimited / 64
  /// Whether the live data is above the threshold.
  package var isFull = false
  /// Whether the promise depends on the leader's cleaner.
  package var needsCleaning = false
  /// Whether nothing can be reclaimed until a fault is gone, for which the member keeps its space.
  package var isBlocked = false
  /// Whether the cleaner must let a snapshot free space before it takes more.
  package var awaitsSnapshot = false
  /// How many times new data counts: once under a quota, twice for two snapshots on a disk, and three
  /// times if its entry also stays until the cleaner has moved the earlier records.
  package var copies = 1
  /// The last entry whose effect on the state the report includes, or the end of the log if a lost
  /// entry keeps the member from applying any more.
  package var applied: LogIndex = 0
  /// Whether the state machine has yet to report its live data. It is sent as an `applied` of 0.
  package var isProvisional = false

  /// The part of the space for elections that a reset may use.
  private static let resetBytes = 256 << 10

  /// Creates the report of a member without limits.
  package init() {}

  package var isLimited: Bool { stepBytes < SpaceBudget.unlimited / 128 }

  /// Whether the member may be unable to store any entry.
  package var isExhausted: Bool { isFull && freeBytes <= 0 }

  /// Whether there is, or will be, space for any number of deletions.
  package var acceptsDeletions: Bool { bytesAboveFloor > 0 }

  /// The space that entries can take, now or after reclamation, before deletions no longer fit.
  package var bytesAboveFloor: Int {
    max(freeBytes, promisedBytes) - SpaceUse.deletion.reservedBytes(step: stepBytes)
  }

  /// Takes back what a cleaner that cannot read its records has promised.
  package mutating func assumeCleanerIsBlocked() {
    if needsCleaning { (promisedBytes, isBlocked) = (freeBytes, true) }
  }

  /// Returns the most that entries of `bytes` take from `freeBytes`, if they also add `stateBytes`.
  /// Cleaning adds no state, and can give its compressed size there.
  package func cost(of use: SpaceUse, bytes: Int, stateBytes: Int) -> Int {
    if use == .cleaning, stateBytes > 0 { return stateBytes + 2 * Layout.page }
    // Crash recovery copies the last write. The floor has room for a step of it, and new data can
    // borrow the room of its snapshots.
    let recovery = use == .cleaning ? 0 : max(bytes - stepBytes, 0)
    let entries = use.addsData ? copies * bytes : bytes + recovery
    return entries + min(copies, 2) * stateBytes + 2 * Layout.page
  }

  /// Decides on a request, after requests that cost `pendingBytes` and are not in the report.
  ///
  /// A request of up to `batchBytesMax` may be several that were merged, so it is never too large.
  /// Deletions merge only up to a quarter of that.
  ///
  /// `mayBorrow` lends deletions half of the space for a reset. A leader does so at the start of its
  /// term, so a restart helps if useless deletions have filled a log that the cleaner cannot shrink.
  package func admission(
    of use: SpaceUse, bytes: Int, stateBytes: Int = 0, pendingBytes: Int = 0,
    batchBytesMax: Int = 0, mayBorrow: Bool = false
  ) -> Admission {
    let reserved = use.reservedBytes(step: stepBytes)
    let (room, promised) = (freeBytes - reserved, max(freeBytes, promisedBytes) - reserved)
    let limit = max(stepBytes, batchBytesMax)
    // The third copy is garbage, so the last request may put a step of it into the margin.
    let garbage = use.addsData && copies == 3 ? min(bytes, limit) : 0
    let cost = cost(of: use, bytes: bytes, stateBytes: stateBytes) - garbage
    var needed = cost
    switch use {
    case .records where bytes > limit: return .tooLarge(limit: limit)
    case .growth where bytes > limit && cost > promised && !isFull: return .tooLarge(limit: limit)
    case .growth, .records:
      // `stateBytes` is only a bound, so one request at a time may risk the share of deliveries.
      if isFull || cost - 2 * min(stateBytes, stepBytes) > promised { return .full }
      needed = min(cost, promised)
    case .cleaning where awaitsSnapshot: return .wait
    case .cleaning: needed -= cleanerBytes
    // A deletion helps only through reclamation, so it must leave the room that this still has.
    case .deletion
    where bytes > limit / 3 && cost > promised + stepBytes / 2 && promisedBytes > 2 * stepBytes:
      return .tooLarge(limit: promised > stepBytes && bytes > limit ? limit : limit / 3)
    case .delivery, .claim, .deletion, .reset:
      guard promised > 0 else {
        if use == .reset, pendingBytes + cost <= unusedBytes + Self.resetBytes {
          return .lastResort
        }
        guard use == .deletion else { return .full }
        // Even below the floor, deletions must not outrun the reclamation of their own entries.
        if promisedBytes > 0, freeBytes - pendingBytes < promisedBytes { return .wait }
        // The cleaner can fill a segment before it frees one, and must still have room to continue.
        // Only small deletions get a new loan after others have used it up.
        let beyondCleaner = max(freeBytes - 15 * stepBytes / 4, bytes > Layout.page ? .min : 0)
        let spare = min(unusedBytes, isBlocked ? beyondCleaner : .max)
        // A large deletion may be useless, so it must leave room for smaller ones.
        let loan = mayBorrow ? Self.resetBytes / 2 : 0
        return pendingBytes + 4 * cost <= spare + loan ? .lastResort : .full
      }
      if cost > promised, bytes > limit { return .tooLarge(limit: limit) }
      // The estimates vary by a step, so live data must stay that far above the floor.
      let overdraft = copies > 1 ? 2 * min(stateBytes, stepBytes + stepBytes / 16) - promised : 0
      if use == .delivery, reserved - overdraft < SpaceUse.claim.reservedBytes(step: stepBytes) {
        return .full
      }
      // Moved records can grow, so a cleaner that is behind keeps the space below the deliveries.
      let slack = needsCleaning ? SpaceUse.delivery.reservedBytes(step: stepBytes) - reserved : 0
      needed = min(cost + slack, promised)
    }
    return pendingBytes + needed <= room ? .accept : .wait
  }
}
