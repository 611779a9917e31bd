import LogFormat
import Raft
import RaftNode
import Synchronization

/// Computes this node's digest for the comparisons that the members coordinate.
///
/// Invariants:
/// - A digest covers the state at exactly the comparison's entry, and then the entries that this
///   state retains. It does not depend on how much else the log still has.
/// - The state is captured only if the coordinator's request arrived before the entry was applied.
///   Replaying the entry, or catching up through it later, therefore costs nothing.
/// - There is at most one job for each member. It ends when that member stops asking.
/// - Unless stated otherwise, all mutable state is confined to the event loop.
final class ReplicaDigester: @unchecked Sendable {
  private final class Job: @unchecked Sendable {
    let id: UInt64
    let coordinator: NodeID
    var requestedAt = Duration.zero
    /// The entries that are still to be hashed, or `nil` until the state has been captured.
    var unread: Range<LogIndex>?
    var pin: LogPin?
    var basis = ""
    var finalAnswer: DigestAnswer?
    /// The work that waits for the lane. It is kept here so that a blocked lane does not keep the
    /// captures of jobs that have ended. Thread-safe.
    let work = Mutex<StateDigest?>(nil)
    /// Thread-safe.
    let hasEnded = Atomic(false)

    init(id: UInt64, coordinator: NodeID) { (self.id, self.coordinator) = (id, coordinator) }
  }

  /// How long a job waits for an entry that is being repaired.
  private static let readTimeout = Duration.seconds(10)

  /// See `Status.comparisonIDs`.
  private(set) var completedIDs: [UInt64] = []
  private var jobs: [NodeID: Job] = [:]
  /// The number of values that all jobs have hashed. They share a lane, so the progress of one is
  /// also that of those that wait behind it. Thread-safe.
  private let progress = Atomic<UInt64>(0)

  private let applier: Applier
  private let host: any NodeHost
  private let peers: PeerManager
  private let subscriptions: CommitSubscriptions
  private let pins: LogPins
  private let monitor: ReadinessMonitor
  private let context: any NodeContext

  init(
    _ applier: Applier, host: any NodeHost, peers: PeerManager, subscriptions: CommitSubscriptions,
    pins: LogPins, monitor: ReadinessMonitor, context: any NodeContext
  ) {
    self.applier = applier
    self.host = host
    self.peers = peers
    self.subscriptions = subscriptions
    self.pins = pins
    self.monitor = monitor
    self.context = context
  }

  /// Answers a `ComparisonMessage.request`, and starts a job if the comparison is new.
  func answer(_ coordinator: NodeID, about id: UInt64, index: LogIndex, applied: LogIndex) {
    let job = jobs[coordinator].flatMap { $0.id == id ? $0 : nil } ?? start(id, for: coordinator)
    job.requestedAt = host.now
    if job.unread == nil, index > 0, applied >= index {
      end(job, .failure("it restarted or received a snapshot during the comparison; try again"))
    }
    // Without a leader or without space, this node will not receive the entry.
    if job.unread == nil, index > 0, let readiness = monitor.outage?.readiness,
      readiness.reason == .removed || readiness.reason == .noQuorum
        || context.stage.member?.node.spaceShortage != nil
    {
      end(job, .failure("it cannot apply entry \(index): \(readiness)"))
    }
    if job.finalAnswer == nil { renewPin(of: job) }
    let progress = job.unread == nil ? applied : progress.load(ordering: .relaxed)
    peers.send(.answer(id: id, job.finalAnswer ?? .pending(progress: progress)), to: coordinator)
  }

  private func start(_ id: UInt64, for coordinator: NodeID) -> Job {
    let job = Job(id: id, coordinator: coordinator)
    if let previous = jobs.updateValue(job, forKey: coordinator) { end(previous) }
    applier.setDigestHandler(for: id) { [self] result in
      host.execute { [self] in proceed(job, with: result) { hashState($0, for: job) } }
    }
    return job
  }

  private func hashState(_ capture: Applier.DigestCapture, for job: Job) {
    guard let member = context.stage.member else { return }
    let end = capture.applied.index
    // A state can claim entries that the log does not have, such as those before a founder's first
    // snapshot. Members that lack different entries then have different bases.
    let first = capture.applied.firstRetained.map { max($0, member.node.status.compacted + 1) }
    job.unread = min(first ?? end, end)..<end
    job.basis = "program version \(capture.supportedVersion)"
    if let first, first != capture.applied.firstRetained { job.basis += ", entries from \(first)" }
    renewPin(of: job)
    let hasher = StateHasher { [self] in
      if job.hasEnded.load(ordering: .relaxed) { throw CancellationError() }
      progress.wrappingAdd(1, ordering: .relaxed)
    }
    run(capture.digest, with: hasher, for: job)
  }

  /// Runs `work` on the lane, and continues with the next page of entries.
  private func run(_ work: @escaping StateDigest, with hasher: StateHasher, for job: Job) {
    job.work.withLock { $0 = work }
    let isScheduled = host.execute(on: .digest) { [self] in
      let result = Result {
        var hasher = hasher
        try job.work.withLock { $0.take() }?(&hasher)
        return hasher
      }
      host.execute { [self] in proceed(job, with: result) { hashNextPage(with: $0, for: job) } }
    }
    if !isScheduled { finish(job, .failure("it cannot start a thread")) }
  }

  private func hashNextPage(with hasher: StateHasher, for job: Job) {
    guard let unread = job.unread, let last = unread.last else {
      completedIDs = completedIDs.suffix(15) + [job.id]
      return finish(job, .digest(hasher.value, basis: job.basis))
    }
    let reply = Reply<CommittedPage> { [self] result in
      host.execute { [self] in
        proceed(job, with: result) { page in
          job.unread = page.next..<unread.upperBound
          run(page.digest, with: hasher, for: job)
        }
      }
    }
    let deadline = host.now + Self.readTimeout
    subscriptions.requestPage(
      .init(index: unread.lowerBound, last: last, deadline: deadline, reply: reply),
      context: context)
  }

  /// Continues a job after a step on another thread, unless it has ended or the step has failed.
  private func proceed<Value>(
    _ job: Job, with result: Result<Value, some Error>, _ body: (Value) -> Void
  ) {
    guard job.finalAnswer == nil else { return }
    switch result {
    case .success(let value): body(value)
    case .failure(let error): finish(job, .failure("\(error)"))
    }
  }

  /// Keeps the unread entries in the log, even if a later entry trims them. A pin expires, so each
  /// request renews it.
  private func renewPin(of job: Job) {
    job.pin.take()?.release()
    job.pin = job.unread?.first.map { pins.pin(from: $0, context: context) }
  }

  private func finish(_ job: Job, _ answer: DigestAnswer) {
    end(job, answer)
    peers.send(.answer(id: job.id, answer), to: job.coordinator)
  }

  /// Releases the resources of a job. Only the first answer counts.
  private func end(_ job: Job, _ answer: DigestAnswer = .failure("it was abandoned")) {
    guard job.finalAnswer == nil else { return }
    job.finalAnswer = answer
    job.hasEnded.store(true, ordering: .relaxed)
    job.work.withLock { $0 = nil }
    job.pin.take()?.release()
    applier.setDigestHandler(for: job.id, nil)
  }

  /// Abandons the jobs whose last request arrived at or before `time`.
  func expireJobs(requestedBy time: Duration) {
    for coordinator in jobs.keys.sorted() where jobs[coordinator]!.requestedAt <= time {
      end(jobs.removeValue(forKey: coordinator)!)
    }
  }
}

extension CommittedPage {
  /// Feeds each entry separately, because the members divide the log into pages differently.
  fileprivate var digest: StateDigest {
    { hasher in
      for entry in entries {
        try hasher.combine(entry.index)
        try hasher.combine(bytes: entry.payload)
      }
    }
  }
}
