import DequeModule
import LogFormat
import Raft
import RaftNode
import Synchronization

/// Determines a node's `Readiness`, and whether it is in an `Outage`.
///
/// The monitor requests a read index once per second. A reply proves that the node exchanges
/// messages with a leader that has a quorum, and tells it how far it must apply to be current. The
/// monitor also watches the lanes and the commit index for work that does not advance.
///
/// Only `outage` may be used outside the event loop.
final class ReadinessMonitor: @unchecked Sendable {
  /// How often the owner must call `update`.
  static let interval = Duration.milliseconds(250)
  private static let probeInterval = Duration.seconds(1)
  private static let graceMin = Duration.seconds(3)
  private static let writeSamplesMax = 8

  private let host: any NodeHost
  private let io: NodeIO
  private let applier: Applier
  private let proposals: ProposalPipeline
  private let peers: PeerManager
  private let stallTimeout: Duration
  private let isHosted: Bool
  private let publishedOutage = Mutex<Outage?>(nil)

  /// The time for which the node has been observed. It omits pauses of the process, during which
  /// no work could advance. All other times in this class are values of this clock.
  private var clock = Duration.zero
  private var lastUpdate: Duration?
  private var isProbing = false
  /// The recent read indices that have not been applied yet, oldest first.
  private var readIndices = Deque<(index: LogIndex, time: Duration)>()
  /// The time of the latest read index.
  private var confirmedAt: Duration?
  /// The time of the latest read index that has been applied.
  private var currentAt: Duration?
  private var isCurrent = false
  private var wasMember = false
  private var writer = ProgressWatch()
  private var reader = ProgressWatch()
  private var stateMachine = ProgressWatch()
  private var commit = ProgressWatch()
  private var applied = ProgressWatch()
  private var electionTimeout = Duration.zero
  private var writeSamples = Deque<Duration>()

  init(
    _ options: ReplicatedLogOptions, host: any NodeHost, io: NodeIO, applier: Applier,
    proposals: ProposalPipeline, peers: PeerManager
  ) {
    self.host = host
    self.io = io
    self.applier = applier
    self.proposals = proposals
    self.peers = peers
    (stallTimeout, isHosted) = (options.stallTimeout, host is any SharedHost)
  }

  /// The outage as of the latest `update`, if there is one. Thread-safe.
  var outage: Outage? { publishedOutage.withLock { $0 } }

  // MARK: Limits

  /// The usual duration of a slow write. The slowest sample is ignored as an outlier.
  private var writeLatency: Duration { writeSamples.sorted().dropLast().last ?? .zero }

  /// How long a lane may spend on one step.
  private var stallLimit: Duration { max(stallTimeout, writeLatency * 3) }

  /// How long the node stays ready without proof. It covers an election with one split vote: two
  /// randomized timeouts, two rounds of votes with two syncs each, and the first commit.
  private var grace: Duration { Self.graceMin + electionTimeout * 4 + writeLatency * 5 }

  var isReaderStalled: Bool { reader.stalledFor > stallLimit }
  var isStateMachineStalled: Bool { stateMachine.stalledFor > stallLimit }
  /// Whether a new write would wait behind work that does not advance.
  var areWritesStalled: Bool {
    writer.stalledFor > stallLimit || isStateMachineStalled || isCommitStalled
      || outage?.readiness.reason == .awaitingRepair
  }

  /// The limit is higher than for a lane, because a commit can depend on a disk job with several
  /// syncs, and on disks whose latency this node does not know.
  private var isCommitStalled: Bool { commit.stalledFor > max(stallLimit * 2, grace) }
  private var isUnconfirmed: Bool { clock - (confirmedAt ?? .zero) > grace }

  /// Whether the node is not ready, and has failed the requests that waited for a leader.
  var hasReportedOutage: Bool { confirmedAt == nil || isUnconfirmed }

  // MARK: Observing

  /// Records that a leader with a quorum has gone to sleep at `index`, which replaces a probe.
  func leaderDidSleep(at index: LogIndex) {
    confirmedAt = clock
    readIndices = [(index, clock)]
  }

  /// Observes the node and returns its readiness.
  func update(_ member: OpenMember, context: some NodeContext) -> Readiness {
    let now = host.now
    clock += min(now - (lastUpdate ?? now), Self.probeInterval)
    lastUpdate = now
    probeIfDue(context: context)
    let status = member.node.status
    observe(member, status)
    let readiness = evaluate(member, status)
    let isStuck =
      areWritesStalled || isReaderStalled || isUnconfirmed
      || (!isCurrent && applied.stalledFor > grace)
    let start = self.outage?.start ?? now
    let outage: Outage? =
      if readiness.reason == .removed {
        Outage(readiness: readiness, start: start, cutoff: now)
      } else if isStuck, !readiness.isReady {
        // Each request gets a grace period of its own, because the outage may just have ended.
        Outage(readiness: readiness, start: start, cutoff: now - grace)
      } else {
        nil
      }
    publishedOutage.withLock { $0 = outage }
    return readiness
  }

  private func probeIfDue(context: some NodeContext) {
    guard !isProbing, context.stage.isActiveMember,
      !isCurrent || clock - (confirmedAt ?? .zero) >= (isHosted ? grace / 3 : Self.probeInterval)
    else { return }
    isProbing = true
    proposals.requestReadIndex(context: context) { [self] result in
      isProbing = false
      guard case .success(let index) = result else { return }
      confirmedAt = clock
      // Frequent health checks must not grow the queue.
      if let last = readIndices.last, clock - last.time < Self.interval { return }
      readIndices.append((index, clock))
    }
  }

  /// The applied index, unless the entries that an installed snapshot retains are still arriving.
  private static func servedIndex(of member: OpenMember, _ status: Status) -> LogIndex {
    let isComplete = status.durable >= member.node.snapshotIndex ?? 0
    return min(member.node.applied, isComplete ? .max : status.durable)
  }

  private func observe(_ member: OpenMember, _ status: Status) {
    electionTimeout = status.electionTimeout
    // A stall says nothing about the usual latency.
    if let sample = io.takeSlowestWrite(), sample <= stallTimeout {
      writeSamples.append(sample)
      if writeSamples.count > Self.writeSamplesMax { writeSamples.removeFirst() }
    }
    let (appliedIndex, grace) = (Self.servedIndex(of: member, status), grace)
    while let first = readIndices.first, first.index <= appliedIndex || clock - first.time > grace {
      if first.index <= appliedIndex { currentAt = first.time }
      readIndices.removeFirst()
    }
    // The lower limit for becoming current keeps a node with a steady lag from flapping.
    let lagMax = isCurrent ? grace : grace / 2
    isCurrent = currentAt.map { clock - $0 <= lagMax } ?? false

    writer.observe(host.progress(of: .writer).map { $0 &+ io.writerSteps }, at: clock)
    reader.observe(host.progress(of: .reader), at: clock)
    stateMachine.observe(host.progress(of: .stateMachine).map { $0 &+ applier.steps }, at: clock)
    applied.observe(appliedIndex, at: clock)
    // A node keeps the entries that do not fit, and rejects writes by itself. It still serves reads.
    let awaitsCommit = isCurrent && status.commit < status.last.index && !member.node.isOutOfSpace
    commit.observe(awaitsCommit ? status.commit : nil, at: clock)

    wasMember = wasMember || member.node.isActiveMember
  }

  // MARK: Evaluating

  private func evaluate(_ member: OpenMember, _ status: Status) -> Readiness {
    let isActiveMember = member.node.isActiveMember
    let isListed = member.node.incarnation(of: status.id) == member.node.incarnation
    // A node that has a leader is receiving entries, which may add it again.
    if status.leader == nil, peers.isReportedRemoved || (wasMember && !isActiveMember && !isListed)
    {
      return .removed
    }
    if let stall { return stall }
    let shortage = member.node.spaceShortage.map { "; \($0)" } ?? ""
    guard isActiveMember else {
      return Readiness(
        .joining,
        isListed || status.leader != nil
          ? "this node is receiving the log and is not a full member yet" + shortage
          : "this node is not a member; add it to the cluster")
    }
    if status.leader == nil, isUnconfirmed {
      return Readiness(
        .noQuorum, "no leader is known; check that this node is a member and can reach a majority")
    }
    if member.storage.isBlockedOnRepair {
      return Readiness(.awaitingRepair, "waiting for the repair of unreadable entries")
    }
    if let leader = status.leader, isUnconfirmed {
      let advice =
        member.node.spaceShortage
        ?? "check the network in both directions, and the status of the other nodes"
      return Readiness(
        .noQuorum,
        "the leader, node \(leader), has not confirmed a read for "
          + "\(seconds(clock - (confirmedAt ?? .zero))); \(advice)")
    }
    guard confirmedAt != nil else { return Readiness(.starting, "waiting for a leader") }
    guard isCurrent else {
      let target = max(status.leaderCommit ?? 0, readIndices.last?.index ?? 0, status.commit)
      return Readiness(
        .catchingUp,
        "this node has applied \(Self.servedIndex(of: member, status)) of \(target) committed entries"
          + shortage)
    }
    guard isCommitStalled else { return .ready }
    let entry = "entry \(status.commit + 1)"
    return status.durable <= status.commit
      ? Readiness(.diskStalled, "\(entry) has not been synced for \(seconds(commit.stalledFor))")
      : Readiness(
        .noQuorum,
        "no majority has synced \(entry) for \(seconds(commit.stalledFor)); check the disks of the "
          + "other members")
  }

  /// Describes a stalled lane, if there is one.
  private var stall: Readiness? {
    // A blocked write also holds back replies and applied entries, which can end readiness before
    // `stallLimit` does. Report the cause rather than those symptoms.
    let hasFallenBehind = currentAt != nil && !isCurrent
    return if writer.stalledFor > (hasFallenBehind ? min(stallLimit, grace / 2) : stallLimit) {
      Readiness(
        .diskStalled, "a write to the log has been blocked for \(seconds(writer.stalledFor))")
    } else if isReaderStalled {
      Readiness(
        .diskStalled, "a read of the log has been blocked for \(seconds(reader.stalledFor))")
    } else if isStateMachineStalled {
      Readiness(
        .stateMachineStalled,
        "the state machine, or a read of the log for it, has been blocked for "
          + seconds(stateMachine.stalledFor))
    } else {
      nil
    }
  }

  private func seconds(_ duration: Duration) -> String { "\(duration.components.seconds) s" }
}
