/// Compares the space that a node needs with one limit: the log's quota or the disk's capacity.
///
/// All values are in bytes.
struct SpaceBudget {
  /// The limit, or `Int.max` if there is none.
  let limit: Int
  /// The space that the node needs after it has deleted everything that its newest snapshot makes
  /// redundant. For a disk, this includes the next snapshot.
  let needed: Int
  /// The space that the node occupies now. For a disk, this includes the next snapshot.
  let used: Int
  /// The space that is set aside for relocating retained data before its segment can be deleted.
  let relocationReserve: Int

  /// The space that remains for deletions and entries in flight when growth stops.
  var margin: Int { min(limit / 16, 64 << 20) }
  var available: Int { limit - needed - relocationReserve }
  /// The space that relocation may use, which leaves half of the margin for deletions.
  var relocationBytesMax: Int { limit - needed - margin / 2 }
  /// Whether the node should give up the space that it does not need.
  var isNearlyFull: Bool { used > limit - 2 * margin }

  /// Returns whether the node must reject growth. A node that `wasFull` needs somewhat more space,
  /// so that it does not alternate between the two states.
  func isFull(wasFull: Bool) -> Bool { available < margin + (wasFull ? margin / 2 : 0) }
}
