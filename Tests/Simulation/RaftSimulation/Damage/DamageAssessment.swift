import LogFormat
import SimulatedIO
import SimulatedStorage

/// What injected damage has destroyed in a data directory, determined from the damaged bytes rather
/// than from the node's own findings.
///
/// - After damage to ended segments, payloads that are provably synced, the watermark or one copy
///   of a redundant file, the node must run without a loss record.
/// - After damage to other parts of the active segment, it may have a loss record, which must be
///   bounded if the end of the log is recognizable.
/// - Without an intact manifest or a usable snapshot, it must run, and may have a loss record.
/// - Without an intact vote file, it must refuse to open, and the simulator replaces it.
struct DamageAssessment {
  /// The data that a node may lose, in increasing order of severity.
  enum Loss: Comparable {
    /// The node can still determine the index and term of every entry, so it must not write a loss
    /// record.
    case nothing
    /// The node may lose entries of its active segment.
    case tail
    /// All manifests, vote files or usable snapshots are damaged, so the node may lose its log.
    case log
  }

  var changes: [DiskDamage] = []
  var loss = Loss.nothing
  /// The entries that can no longer be read from the directory.
  var destroyedEntries: Set<LogPosition> = []
  /// The destroyed entries whose batch contains a configuration or has lost its entry table. A node
  /// must not campaign until it has repaired them.
  var possibleConfigurations: Set<LogPosition> = []
  /// Whether the damage deletes or resizes the active segment, or affects sectors after the last
  /// frame that is provably synced. A sole voter discards a damaged frame in that region without
  /// writing a loss record.
  var hasAmbiguousTail = false
  /// If a vote file is damaged, the generation that both vote files had reached.
  var voteGeneration: UInt64?

  /// Returns whether a vote file was damaged and no valid vote file of at least `voteGeneration`
  /// remains. This can happen even if only one file was damaged, because a power failure can later
  /// tear a write to the other file.
  func hasLostHardState(in state: DiskState) -> Bool {
    voteGeneration.map { current in state.votes.allSatisfy { $0.generation < current } } ?? false
  }
}
