import LogFormat
import Raft
import RaftNode

/// Runs the comparisons that this node's callers request, and remembers the latest verdict.
///
/// The coordinator polls all members. Once each has answered or timed out, it appends the entry at
/// which they capture their states, and keeps polling until their answers are final.
///
/// Invariants:
/// - At most one round is in progress. The requests that arrive during a round share the next one,
///   so that a result covers all entries that were committed before its request.
/// - All mutable state is confined to the event loop.
final class ComparisonCoordinator: @unchecked Sendable {
  private struct Participant {
    var answer: DigestAnswer?
    var answeredAt: Duration
    var progressedAt: Duration

    var isFinal: Bool { answer?.isPending == false }
  }

  private struct Round {
    let id: UInt64
    let reply: Reply<ReplicaComparison>
    var participants: [NodeID: Participant] = [:]
    var isProposed = false
    /// The index of the entry, or 0 until it is committed.
    var index: LogIndex = 0
  }

  /// How long a member and a coordinator wait to hear from each other.
  static let silenceTimeout = Duration.seconds(5)
  private static let progressTimeout = Duration.seconds(60)
  private static let pollInterval = Duration.milliseconds(250)

  /// The latest comparison that found a difference, or found all members equal.
  private(set) var verdict: (index: LogIndex, differing: [NodeID]) = (0, [])
  private var round: Round?
  private var nextReply: Reply<ReplicaComparison>?

  private let host: any NodeHost
  private let peers: PeerManager
  private let proposals: ProposalPipeline
  private let reporter: NodeReporter
  private let context: any NodeContext

  init(
    host: any NodeHost, peers: PeerManager, proposals: ProposalPipeline, reporter: NodeReporter,
    context: any NodeContext
  ) {
    self.host = host
    self.peers = peers
    self.proposals = proposals
    self.reporter = reporter
    self.context = context
  }

  private var members: [NodeID] {
    context.stage.member?.node.status.members.map(\.id).sorted() ?? []
  }

  /// Returns the result of the next round. Several callers may share it.
  func compare() -> Reply<ReplicaComparison> {
    let reply = nextReply ?? Reply()
    nextReply = reply
    startIfRequested()
    return reply
  }

  private func startIfRequested() {
    guard round == nil, let reply = nextReply.take() else { return }
    let id = host.nextRandom()
    round = Round(id: id, reply: reply)
    poll(id)
  }

  private func poll(_ id: UInt64) {
    guard let current = round, current.id == id else { return }
    let now = host.now
    // The members can change during a round.
    for member in members {
      var participant =
        current.participants[member] ?? Participant(answeredAt: now, progressedAt: now)
      guard !participant.isFinal else { continue }
      if now - participant.answeredAt >= Self.silenceTimeout {
        participant.answer = .failure("it has not replied for \(Self.silenceTimeout)")
      } else if now - participant.progressedAt >= Self.progressTimeout {
        participant.answer = .failure("it has made no progress for \(Self.progressTimeout)")
      } else {
        peers.send(.request(id: id, index: current.index), to: member)
      }
      round?.participants[member] = participant
    }
    host.execute(at: now + Self.pollInterval) { [self] in poll(id) }
    advance()
  }

  /// Records the answer of a member.
  func record(_ answer: DigestAnswer, about id: UInt64, from member: NodeID) {
    guard round?.id == id, let old = round?.participants[member], !old.isFinal else { return }
    if answer == .unsupported, member == peers.localID { return finish(.failure(.noDigest)) }
    round?.participants[member] = Participant(
      answer: answer, answeredAt: host.now,
      progressedAt: answer == old.answer ? old.progressedAt : host.now)
    advance()
  }

  private func advance() {
    guard let round else { return }
    var answers: [(member: NodeID, answer: DigestAnswer)] = []
    for member in members {
      guard let answer = round.participants[member]?.answer else { return }
      answers.append((member, answer))
    }
    guard round.isProposed else { return propose(round.id) }
    guard round.index > 0, !answers.contains(where: \.answer.isPending) else { return }
    let result = ReplicaComparison(index: round.index, answers: answers)
    // A comparison that missed a member does not show that an earlier difference is gone.
    if result.isConsistent || !result.differing.isEmpty {
      recordVerdict(at: result.index, differing: result.differing)
      for (member, _) in answers where member != peers.localID {
        peers.send(.verdict(index: result.index, differing: result.differing), to: member)
      }
    }
    finish(.success(result))
  }

  private func propose(_ id: UInt64) {
    round?.isProposed = true
    let entry = ControlEntry.comparison(id: id)
    let item = ProposalQueue.Item(payloads: [entry.encoded], options: entry.options(fence: nil)) {
      [self] outcome in
      host.execute { [self] in proposalCompleted(id, outcome.result) }
    }
    proposals.submit(item, context: context)
  }

  private func proposalCompleted(_ id: UInt64, _ result: Result<LogPosition, ReplicatedLogError>) {
    guard round?.id == id else { return }
    switch result {
    case .success(let position):
      round?.index = position.index
      advance()
    case .failure(let error): finish(.failure(error))
    }
  }

  private func finish(_ result: Result<ReplicaComparison, ReplicatedLogError>) {
    round.take()?.reply.complete(result)
    startIfRequested()
  }

  /// Records and reports the verdict of any coordinator, unless a later one has arrived first.
  func recordVerdict(at index: LogIndex, differing: [NodeID]) {
    guard index > verdict.index else { return }
    verdict = (index, differing)
    reporter.replicasCompared(at: index, differing: differing)
  }

  func shutdown() {
    nextReply.take()?.fail(.stopped)
    finish(.failure(.stopped))
  }
}
