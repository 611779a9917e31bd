import LogFormat
import Raft
import RaftSimulation

/// Runs the core of node 1 in a cluster of three voters. The test plays the role of the peers and
/// the state machine. Writes become durable immediately.
final class LoneCore {
  static let configuration = ConfigurationEntry(
    index: 0, configuration: try! Configuration([1, 2, 3].map(CoreCluster.member)))

  private var core: RaftCore
  private var now = Duration.zero
  private var lastRequestID: UInt64 = 0
  private let epoch = ReplicationEpoch(boot: Boot(counter: 1, random: 1))
  private(set) var effects: [Effect] = []

  /// Starts a node whose log has one entry after `start` for each element of `terms`.
  init(
    after start: LogPosition = LogPosition(), terms: [Term] = [], snapshot: SnapshotInfo? = nil
  ) {
    var table = TermTable(firstIndex: start.index + 1, previousTerm: start.term)
    for term in terms { table.append(through: table.lastIndex + 1, term: term) }
    var options = RaftOptions()
    (options.preVote, options.checkQuorum) = (false, false)
    core = RaftCore(
      RecoveredState(
        id: 1, incarnation: CoreCluster.member(1).incarnation, boot: epoch.boot!,
        hardState: HardState(term: max(table.lastTerm, snapshot?.position.term ?? 0)),
        terms: table, snapshot: snapshot, base: Self.configuration,
        applied: snapshot?.position.index ?? 0),
      options: options, seed: 1, at: now)
  }

  var status: Status { core.status }
  var sent: [Envelope] {
    effects.compactMap { if case .send(let envelope, _) = $0 { envelope } else { nil } }
  }

  func step(_ event: Event) {
    var produced: [Effect] = []
    core.step(event, at: now, into: &produced)
    effects += produced
    for effect in produced {
      switch effect {
      case .append(let write, _), .save(let write, _): step(.durable(write))
      case .installSnapshot(let info): step(.snapshotInstalled(info.uid))
      default: break
      }
    }
  }

  func receive(_ message: Message, from peer: NodeID = 2, term: Term) {
    step(.received(Envelope(from: peer, to: 1, term: term, message)))
  }

  /// Receives entries of the leader's term through index `last`.
  func append(after previous: LogPosition, through last: LogIndex, term: Term) {
    let entries = LogSlice(previous.index + 1...last, term: term, bytes: 100)
    receive(
      .append(AppendRequest(previous: previous, entries: entries, commit: last, epoch: epoch)),
      term: term)
  }

  func install(_ info: SnapshotInfo, term: Term) {
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: info.bytes, epoch: epoch, firstContactIndex: 0)
    receive(.chunk(chunk), term: term)
  }

  func expireElectionTimer() {
    now += .seconds(100)
    step(.deadline)
  }

  /// Wins an election with the vote of node 2.
  func becomeLeader() {
    expireElectionTimer()
    receive(.voteReply(VoteReply(term: status.term, isGranted: true)), term: status.term)
  }

  /// Replies to the leader on behalf of a follower. The first reply announces the follower's boot.
  func reply(_ result: AppendReply.Result, from peer: NodeID = 2) {
    for result in [.bootMismatch, result] {
      receive(.appendReply(AppendReply(result, epoch: epoch)), from: peer, term: status.term)
    }
  }

  /// Proposes two entries, and returns the reason if they are rejected.
  func propose(ifLastIndexIs index: LogIndex?, kind: EntryKind = .data) -> RejectionReason? {
    lastRequestID += 1
    var proposal = Proposal(id: RequestID(rawValue: lastRequestID), count: 2, bytes: 100)
    (proposal.expectedLastIndex, proposal.kind) = (index, kind)
    step(.propose(proposal))
    for case .resolve(proposal.id, .rejected(let reason)) in effects { return reason }
    return nil
  }
}
