// What the users of a node ask of it.

import LogFormat
import LogStorage
import Raft
import RaftNode

extension NodeLoop {
  /// Entries for the log; from any thread.
  func submit(_ item: consuming ProposalQueue.Item) {
    // Before it is together with those of others.
    let limit = settings.node.engine.entryBytesMax
    if let refusal = Node.refusal(of: item.payloads, entryBytesMax: limit) {
      return item.reply(.rejected(refusal))
    }
    guard intake.add(item) else { return }
    let isAsked = host.execute { [self] in proposeMore() }
    if !isAsked { intake.end() }
  }

  /// Proposes what has gathered, as far as it is its turn.
  func proposeMore() {
    guard !isProposing else { return }
    // The intake has ended, too, and refuses whatever comes.
    if case .over = stage { return }
    isProposing = true
    defer { isProposing = false }
    while !leaderWait.isPaused {
      let (least, time): (Int, Duration?)
      switch departures.wait(at: host.now) {
      case .nothing: (least, time) = (1, nil)
      case .company(let count, let end): (least, time) = (count, end)
      case .turn(let end): (least, time) = (.max, end)
      // Whoever calls the loop before that calls it once.
      case .room: return
      }
      intake.isHeard(callAt: least)
      guard case .group(let group) = intake.next(least: least) else {
        if let time { proposeMore(at: time) }
        return
      }
      propose(group)
    }
  }

  /// Reports the outcome of a proposal, a membership change or a leadership transfer.
  func resolve(_ id: RequestID, _ outcome: RequestOutcome) {
    if let (group, since) = requests.take(group: id) {
      departures.arrived(group.count, since: since, waiting: intake.count, at: host.now)
      resolve(group, outcome)
    } else if let reply = requests.take(id) {
      if case .rejected = outcome { refuse { reply(outcome) } } else { reply(outcome) }
    }
  }

  private func resolve(_ group: ProposalQueue.ProposalBatch, _ outcome: RequestOutcome) {
    if leaderWait.retries(group, after: outcome) { return scheduleRetry() }
    if case .rejected = outcome {
      refuse { group.resolve(outcome) }
    } else {
      group.resolve(outcome)
    }
  }

  private func propose(_ group: ProposalQueue.ProposalBatch) {
    if isActiveMember {
      departures.left(group.count, at: host.now)
      step(.propose(requests.begin(group, at: host.now), group.payloads, fence: group.fence))
    } else {
      resolve(group, .rejected(refusal))
    }
  }

  /// Completes `reply` when a request that found no leader should be attempted again.
  func waitForRetry(_ reply: Reply<Void>) {
    if case .over = stage { return reply.fail(ReplicatedLogError(refusal)) }
    retryWaiters.append(reply)
    scheduleRetry()
  }

  private func scheduleRetry() {
    guard !isRetryScheduled else { return }
    isRetryScheduled = true
    host.execute(at: host.now + LeaderWait.retryInterval) { [self] in
      if case .over = stage { return }
      isRetryScheduled = false
      for reply in exchange(&retryWaiters, with: []) { reply.succeed(()) }
      leaderWait.poll(at: host.now, hasBatchesInFlight: requests.hasBatchesInFlight)
      if leaderWait.isPaused { scheduleRetry() } else { proposeMore() }
    }
  }

  /// Looks again, unless that is going to happen anyway.
  private func proposeMore(at time: Duration) {
    if let batchDeadline, batchDeadline <= time { return }
    batchDeadline = time
    host.execute(at: time) { [self] in
      if batchDeadline == time { batchDeadline = nil }
      proposeMore()
    }
  }

  /// False for a node that does not belong to the group yet, or any more: whoever asked it for anything would wait until it
  /// has the log.
  private var isActiveMember: Bool {
    if case .member(let member) = stage { member.node.isActiveMember } else { false }
  }

  /// Why a node that is no member, or none any more, does nothing.
  var refusal: RejectionReason {
    switch stage {
    case .over: .halted(halt)
    case .member(let member): .notLeader(hint: member.node.status.leader)
    case .opening, .forming, .joining: .notLeader(hint: nil)
    }
  }

  /// At which index is a read linearizable?
  func read(_ reply: @escaping PendingRequests.IndexReply) {
    guard isActiveMember else {
      let refusal = refusal
      return refuse { reply(.failure(ReplicatedLogError(refusal))) }
    }
    step(.read(requests.begin(read: reply)))
  }

  func transfer(to target: NodeID, _ reply: @escaping PendingRequests.OutcomeReply) {
    guard case .member = stage else { return reply(.rejected(refusal)) }
    step(.transfer(requests.begin(change: reply), to: target))
  }

  // MARK: Following the log

  /// Entries from `index` on, as soon as one is committed, and where to go on.
  func follow(from index: LogIndex, _ reply: Reply<CommittedPage>) {
    guard case .member(let member) = stage else {
      if case .over = stage { return reply.fail(.stopped) }
      return followers.append((index, reply))
    }
    guard index >= member.node.firstIndex else {
      return reply.fail(
        ReplicatedLogError(
          .compacted,
          "entry \(index) was compacted away: the log begins with \(member.node.firstIndex)"))
    }
    guard index <= applyTarget,
      let source = member.node.entries(from: index, through: applyTarget, bytesMax: 1 << 20)
    else { return followers.append((index, reply)) }
    let directory = directory
    host.execute(on: .reader) { [self] in
      do throws(LogError) {
        reply.succeed(try CommittedPage(source.read(bytesMax: 1 << 20, in: directory, sentIndex)))
      } catch {
        let error = error
        let isTaken = host.execute { [self] in cannotFollow(from: index, error, reply) }
        if !isTaken { reply.fail(.stopped) }
      }
    }
  }

  /// Entries were not there, or are damaged: the log has let go of them, or they come back, if there is anybody who has
  /// them.
  private func cannotFollow(
    from index: LogIndex, _ error: LogError, _ reply: Reply<CommittedPage>
  ) {
    guard case .member(let member) = stage else { return reply.fail(.stopped) }
    if !error.isTransient { step(.unreadable(index, isVital: false)) }
    if member.node.isAlone, member.node.isKnownToLack(index) {
      return reply.fail(ReplicatedLogError(.storage, "\(error)"))
    }
    stalled.append((index, reply))
    guard stalled.count == 1 else { return }
    host.execute(at: host.now + .milliseconds(100)) { [self] in
      let waiting = stalled
      stalled = []
      for (index, reply) in waiting where reply.isOpen { follow(from: index, reply) }
    }
  }

  /// Tells those who wait for something that is there now.
  func notifyWaiters(_ member: MemberNode) {
    snapshots.look(kept: member.node.snapshotIndex, isTaking: member.node.isTakingSnapshot)
    captureIfAsked()
    if scrubs.areAwaited, !member.node.isHealing {
      scrubs.finish(segments: member.node.storage.segments.count)
    }
    guard !followers.isEmpty else { return }
    let waiting = followers.filter { $0.reply.isOpen }
    followers = waiting.filter { $0.index > applyTarget }
    for (index, reply) in waiting where index <= applyTarget { follow(from: index, reply) }
  }

  /// Has every byte of the log read, and what is damaged mended.
  func scrub(_ reply: Reply<ScrubReport>) {
    guard case .member = stage else { return reply.fail(ReplicatedLogError(refusal)) }
    scrubs.add(reply)
    step(.scrub)
  }

  // MARK: Stopping

  /// Hands leadership over, finishes what is being written, and closes the log.
  func stop() {
    guard !isStopping else { return }
    isStopping = true
    guard case .member(let member) = stage else { return finish(nil) }
    guard let successor = member.node.status.successor else { return step(.close) }
    transfer(to: successor) { [self] _ in step(.close) }
  }
}

/// Committed entries, without those that are the protocol's own.
struct CommittedPage: Sendable {
  private(set) var entries: [CommittedEntry] = []
  /// Where the next ones begin.
  private(set) var next: LogIndex

  fileprivate init(_ batches: [StoredBatch]) throws(LogError) {
    next = batches.last.map { $0.indices.upperBound + 1 } ?? 0
    do throws(FormatError) {
      for stored in batches {
        var reader = try stored.batch.reader(in: stored.indices)
        while let entry = try reader.next() {
          guard entry.kind == .data else { continue }
          entries.append(
            CommittedEntry(index: entry.index, term: entry.term, payload: entry.payload))
        }
      }
    } catch {
      throw LogError(.damaged, "entries before \(next) do not decode: \(error)")
    }
  }
}

extension Status {
  /// Who is to lead when this leader stops: the voter that has most; nil if this is none, or there is nobody.
  fileprivate var successor: NodeID? {
    guard role == .leader else { return nil }
    return peers.filter { peer in
      peer.state == .replicating
        && configuration.configuration.isVoter(peer.id)
    }.max { $0.match < $1.match }?.id
  }
}
