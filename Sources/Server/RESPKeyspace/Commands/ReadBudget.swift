/// The memory and the work that a series of reads may still use.
///
/// Work is counted in steps of up to about a microsecond, such as examining one key or pending
/// record, or encoding 4 KiB. The count depends only on the keyspace and the commands.
struct ReadBudget {
  /// The allowance for replies. Steps use it up too, which ends a series without a step limit.
  var bytes: Int
  /// Negative once a read has run out of steps.
  var steps = Int.max

  /// The steps for the reads in one log entry, which cannot leave the state machine. Each write
  /// adds one. It is a constant, because replicas must cache the same replies for sessions.
  static let entrySteps = 32_768
  /// A read costs at least this many bytes per step.
  static let stepBytes = 16

  mutating func spend(steps count: Int) throws(CommandError) {
    steps -= count
    if steps < 0 { throw Self.exhausted }
  }

  /// Returns how many elements a read may visit, if a step pays for `perStep`. A read that stops
  /// there has overspent, so it fails instead of returning a partial result.
  func elementsMax(perStep: Int) -> Int { (min(steps, 1 << 40) + 1) * perStep }

  private static let exhausted = CommandError(
    "ERR the reads of a transaction that writes exceed \(entrySteps) steps; read separately")
}
