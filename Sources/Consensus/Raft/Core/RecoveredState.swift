public import LogFormat

/// The persistent state that a node loads from its data directory to initialize `RaftCore`.
public struct RecoveredState: Sendable {
  /// This node's ID.
  public var id: NodeID
  /// The identity of the data directory.
  public var incarnation: UID
  /// Identifies this run of the node. Must already be durable.
  public var boot: Boot
  /// The persisted term and vote.
  public var hardState: HardState
  /// The term of each entry in the log. All entries must already be durable.
  public var terms: TermTable
  /// The latest snapshot, if any.
  public var snapshot: SnapshotInfo?
  /// The configuration that was active before the first log entry.
  ///
  /// If the log starts at index 1, this is the bootstrap configuration. It is empty on a node that
  /// is joining an existing cluster.
  public var base: ConfigurationEntry
  /// The configuration entries after `base`, in index order.
  public var configurations: [ConfigurationEntry]
  /// The highest index applied to the state machine. Must be at least the snapshot's index.
  ///
  /// If the state machine is not persistent, or if a crash interrupted a snapshot installation,
  /// restore the state machine from the snapshot before creating the core.
  public var applied: LogIndex
  /// The loss record, present if this node may have lost entries that it acknowledged.
  public var lossRecord: LossRecord?
  /// A reason to start in the halted state, if recovery found one.
  public var halt: HaltReason?
  /// An entry that is known to be committed. It is ignored unless the log contains it, because
  /// losing the end of the log can bring back entries that had been truncated.
  public var commitHint = LogPosition()
  /// The unreadable entries after the snapshot that may be configurations, which are then missing
  /// from `configurations`. Report them with `Event.entriesRepaired` once they can be read.
  public var unknownConfigurations = RangeSet<LogIndex>()

  /// Creates a recovered state. The defaults describe an empty log in term 0.
  public init(
    id: NodeID, incarnation: UID, boot: Boot, hardState: HardState = HardState(),
    terms: TermTable = TermTable(firstIndex: 1, previousTerm: 0), snapshot: SnapshotInfo? = nil,
    base: ConfigurationEntry, configurations: [ConfigurationEntry] = [], applied: LogIndex = 0,
    lossRecord: LossRecord? = nil, halt: HaltReason? = nil
  ) {
    self.id = id
    self.incarnation = incarnation
    self.boot = boot
    self.hardState = hardState
    self.terms = terms
    self.snapshot = snapshot
    self.base = base
    self.configurations = configurations
    self.applied = applied
    self.lossRecord = lossRecord
    self.halt = halt
  }
}

extension RecoveredState {
  /// Whether the log continues the snapshot's boundary but lacks entries that the snapshot retains.
  private var isBehindSnapshot: Bool {
    guard let snapshot, applied == snapshot.position.index, applied >= terms.firstIndex,
      !terms.contains(snapshot.position)
    else { return false }
    return terms.contains(snapshot.boundary) || snapshot.boundary.index < terms.firstIndex - 1
  }

  /// The index through which the log is known to contain the entries that were applied.
  var appliedInLog: LogIndex { isBehindSnapshot ? terms.firstIndex - 1 : applied }

  /// The reason the node cannot safely run with this state, if any.
  var haltReason: HaltReason? {
    if let halt { return halt }
    if appliedInLog > terms.lastIndex {
      return .logEndsBeforeApplied(last: terms.lastIndex, applied: applied)
    }
    do { try checkConsistency() } catch { return .inconsistentState(error.message) }
    return nil
  }

  /// Copies only the identity and hard state, for a node that starts halted.
  init(identityOf other: RecoveredState) {
    self.init(
      id: other.id, incarnation: other.incarnation, boot: other.boot, hardState: other.hardState,
      base: ConfigurationEntry(index: 0, configuration: Configuration()))
  }

  private func checkConsistency() throws(InvariantViolation) {
    let compacted = terms.firstIndex - 1
    if compacted > snapshot?.position.index ?? 0 {
      throw InvariantViolation(
        "the log starts at index \(terms.firstIndex), but no snapshot covers the earlier entries")
    }
    if applied < compacted {
      throw InvariantViolation(
        "the applied index is \(applied), but the log starts at index \(terms.firstIndex)")
    }
    if let snapshot, snapshot.position.index > applied {
      throw InvariantViolation(
        "snapshot index \(snapshot.position.index) exceeds applied index \(applied)")
    }
    if let position = snapshot?.position, let term = terms.term(at: position.index),
      term != position.term, !isBehindSnapshot
    {
      throw InvariantViolation(
        "the snapshot ends at \(position), but the log has term \(term) at that index")
    }
    if let snapshot, snapshot.bytes < 1 { throw InvariantViolation("the snapshot file is empty") }
    if base.index > compacted {
      throw InvariantViolation(
        "the base configuration at index \(base.index) does not precede the log's first entry")
    }
    let indices = [base.index] + configurations.map(\.index)
    let isOrdered = zip(indices, indices.dropFirst()).allSatisfy { $0 < $1 }
    guard isOrdered, indices.last! <= terms.lastIndex else {
      throw InvariantViolation(
        "configuration indices \(indices) are out of order or exceed last index \(terms.lastIndex)")
    }
    if hardState.term < terms.lastTerm {
      throw InvariantViolation(
        "the stored term is \(hardState.term), but the log has entries of term \(terms.lastTerm)")
    }
  }
}
