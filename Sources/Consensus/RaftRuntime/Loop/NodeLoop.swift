// NodeLoop: a node on its host: what happens goes into `Node.step`, and what it wants done is done here, or begun
// on a lane that may block.
//
// What must always hold: everything in here is touched on the host's loop alone; events are taken one at a time, each
// with all its effects, and none of them waits for anything.

import CoreMetrics
import DequeModule
import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Logging
import Raft
import RaftNode

/// Touched on its host's loop only.
final class NodeLoop: @unchecked Sendable {
  /// What a node becomes.
  enum Stage {
    /// The directory is being looked at, or opened.
    case opening
    case forming(ClusterBootstrap, BootstrapFile)
    /// It asks for the group that it is to join.
    case joining(BootstrapFile)
    case member(MemberNode)
    /// Nothing more comes of it.
    case over
  }

  let settings: ReplicatedLogOptions
  let host: any NodeHost
  let directory: any StorageDirectory
  /// The same, for what can take its time.
  let pacedDirectory: any StorageDirectory
  let pace: IOThrottle
  let machine: any AnyApplier
  /// Of the lanes that read the log piece by piece: for the state machine, and for others.
  let (appliedIndex, sentIndex) = (BatchIndex(), BatchIndex())
  let logger: Logger
  var metrics: NodeMetrics
  let lanes: [NodeLane: DiskLane]
  var stage = Stage.opening
  /// How this node stands; it meets nobody before it knows.
  var announcement: PeerIdentity
  private var hasMet = false
  var addresses: AddressBook
  var book = PeerRegistry()
  var candidate: PendingMember?
  let intake: ProposalQueue
  var leaderWait: LeaderWait
  /// Reads and administrative requests that wait for their next attempt, one per calling task.
  var retryWaiters: [Reply<Void>] = []
  var isRetryScheduled = false
  var requests = PendingRequests()
  var snapshots = SnapshotRequests()
  var scrubs = ScrubRequests()
  /// Refusals on their way back.
  private var refusals: [() -> Void] = []
  var isProposing = false
  var departures = BatchingPolicy()
  /// When the loop looks again at what gathers; nil if it does not.
  var batchDeadline: Duration?
  /// Those who wait for entries that are not committed yet.
  var followers: [(index: LogIndex, reply: Reply<CommittedPage>)] = []
  /// Those whose entries could not be read, and who try again in a moment.
  var stalled: [(index: LogIndex, reply: Reply<CommittedPage>)] = []
  /// Up to where the state machine may have the log.
  var applyTarget: LogIndex = 0
  var machineState = ApplyState.idle
  /// The last entry that somebody here wants applied.
  var awaited: LogIndex = 0
  /// When the machine is given what nobody waits for.
  var nextApply = Duration.zero
  /// True while that is going to happen by itself.
  var appliesLater = false
  private var wake: Duration?
  var isStopping = false
  /// Why it ends, where nobody asked it to.
  var failure: NodeError?
  /// What whoever asks is told once the node is over.
  private(set) var halt = HaltReason.closed
  /// The rule that the packet of this step has broken.
  var fault: ProtocolViolation?
  /// Directories that were told of.
  private var strangers: Set<UID> = []
  /// Whoever can connect can make them up.
  private static let strangersMax = 100
  /// Told once, when the node is over: nil if it was stopped.
  private let ended: @Sendable ((any Error)?) -> Void

  init(
    _ settings: ReplicatedLogOptions, host: any NodeHost, directory: any StorageDirectory,
    machine: any AnyApplier, ended: @escaping @Sendable ((any Error)?) -> Void
  ) {
    self.settings = settings
    self.host = host
    self.directory = directory
    self.machine = machine
    self.ended = ended
    let pace = IOThrottle(now: { host.now }, rest: { host.sleep($0) })
    let paced = ThrottledDirectory(directory, pace)
    self.pace = pace
    pacedDirectory = paced
    lanes = Dictionary(
      uniqueKeysWithValues: NodeLane.allCases.map {
        ($0, DiskLane($0 == .capture ? paced : directory))
      })
    var logger = settings.logger
    logger[metadataKey: "node"] = "\(settings.id)"
    self.logger = logger
    metrics = NodeMetrics(settings.id, settings.metrics)
    addresses = AddressBook(of: settings.id, hints: settings.peers)
    intake = ProposalQueue(ProposalCounts(settings.id, settings.metrics))
    leaderWait = LeaderWait(intake, timeout: settings.leaderTimeout)
    announcement = PeerIdentity(id: settings.id, incarnation: UID(high: 0, low: 0))
  }

  // MARK: Beginning

  /// Opens the directory, which somebody has locked.
  func start() {
    // It may have been stopped before it began.
    if case .over = stage { return }
    let (directory, host) = (directory, host)
    onDisk {
      var random = HostRandom(host: host)
      return try NodeOpener.belonging(of: directory, using: &random)
    } then: { [self] belonging in
      switch belonging {
      case .member(let group): open(group)
      case .forming(let file): if settings.join.isEmpty { form(file) } else { join(file) }
      }
    }
  }

  /// Meets the others: from now on there is something to tell them.
  func meetPeers() {
    guard !hasMet else { return }
    guard let own = settings.own else {
      return finish(
        NodeError(
          code: .invalidOptions,
          message: "the peers do not name node \(settings.id), which this one is: name all nodes"))
    }
    hasMet = true
    host.listen(as: own, self)
    reachPeers()
  }

  /// Makes connections, and ends them, as the address book has it now.
  func reachPeers() {
    guard hasMet else { return }
    let changes = addresses.changes()
    for peer in changes.left { host.disconnect(peer) }
    for places in changes.reached { host.connect(places) }
  }

  private func reachMembers(_ member: MemberNode) {
    let (index, commit) = (member.node.configurationIndex, member.node.commitIndex)
    guard !addresses.knows(index, commit: commit) else { return }
    addresses.learn(member.node.status.configuration, commit: commit)
    reachPeers()
  }

  /// Has something done that blocks, and goes on with what it returns.
  func onDisk<T: Sendable>(
    _ body: @escaping @Sendable () throws -> T, then next: @escaping @Sendable (T) -> Void
  ) {
    host.execute(on: .reader) { [self] in
      let result = Result { try body() }
      host.execute { [self] in
        guard case .over = stage else {
          switch result {
          case .success(let value): return next(value)
          case .failure(let error): return finish(error)
          }
        }
      }
    }
  }

  func open(_ group: UID) {
    let (settings, directory, machine, seed, now) = (
      settings, directory, machine, host.nextRandom(), host.now
    )
    // The machine takes its state on its own lane, before it is given anything else there.
    host.execute(on: .machine) { [self] in
      let result = Result {
        let opened = try NodeOpener.open(
          settings.id, directory, group: group, options: settings.node, seed: seed,
          reporter: StorageReporter(logger))
        let damaged = opened.damagedSnapshots
        let applied = try Self.begin(machine, with: opened.snapshot)
        return (MemberNode(opened.start(applied: applied, seed: ~seed, at: now)), damaged)
      }
      host.execute { [self] in
        if case .over = stage { return }
        switch result {
        case .success(let opened): began(opened.0, damaged: opened.1)
        case .failure(let error): finish(error)
        }
      }
    }
  }

  private static func begin(
    _ machine: any AnyApplier, with snapshot: SnapshotFile?
  ) throws -> LogIndex {
    do {
      return try machine.open(snapshot)
    } catch {
      throw NodeError(
        code: .stateMachine,
        message: "the state machine does not take the state in its snapshot: \(error)")
    }
  }

  private func began(_ member: MemberNode, damaged: [DamagedSnapshot]) {
    for snapshot in damaged {
      // The one before it has taken its place.
      for counter in [metrics.damages, metrics.heals] { counter.increment() }
      logger.warning(
        "a damaged snapshot was passed over, and is kept in quarantine/",
        metadata: ["snapshot": "\(snapshot.name)", "reason": "\(snapshot.reason)"])
    }
    if let reason = member.node.status.halt {
      return finish(NodeError(reason, in: settings.path))
    }
    let members = member.node.status.configuration.configuration.members
    if let own = members.first(where: { $0.incarnation == member.incarnation }),
      own.id != settings.id
    {
      return finish(
        NodeError(
          code: .invalidOptions,
          message: "\(settings.path) is the directory of node \(own.id), and this is node "
            + "\(settings.id): start each node with its own"))
    }
    stage = .member(member)
    applyTarget = member.node.applied
    let last = member.node.lastPosition
    logger.notice(
      "member",
      metadata: [
        "group": "\(member.node.group)", "last": "\(last)", "boot": "\(member.boot.counter)",
      ])
    if members.isEmpty, let own = settings.own {
      logger.notice(
        "no member yet: it takes part once it was added",
        metadata: ["command": "RAFT ADD \(own.id) \(own.address)"])
    }
    if let mark = member.node.mark {
      logger.warning(
        "this member may have forgotten something: it does not lead until its log is whole again",
        metadata: ["mark": "\(mark)"])
    }
    announcement = PeerIdentity(
      id: settings.id, incarnation: member.incarnation, group: member.node.group, isFormed: true)
    meetPeers()
    reachMembers(member)
    host.announce()
    everySecond()
    step(.deadline)
  }

  // MARK: Stepping

  /// Takes an event, and those that follow from it at once.
  func step(_ event: consuming NodeEvent) {
    guard case .member(let member) = stage else { return }
    precondition(host.isOnLoop, "a node is stepped away from its loop")
    member.events.append(event)
    guard !member.isStepping else { return }
    member.isStepping = true
    while let next = member.events.popFirst() {
      for effect in member.step(next, at: host.now) {
        execute(effect, member)
        // An effect may have ended the node, and its threads.
        guard case .member = stage else { return }
      }
    }
    member.isStepping = false
    reachMembers(member)
    // Without one the log cannot let go of anything.
    if member.node.isTakingSnapshot { pace.hurry(member.node.isLowOnSpace) }
    // Whoever waits for an entry knows by now where it is: the machine tells them what it gives.
    applyMore(member)
    notifyWaiters(member)
    proposeMore()
    host.flush()
    scheduleWake(member)
  }

  private func scheduleWake(_ member: MemberNode) {
    guard let deadline = member.node.deadline else { return }
    // One that comes too early finds nothing to do, and waits again.
    if let wake, wake <= deadline { return }
    wake = deadline
    host.execute(at: deadline) { [self] in
      if wake == deadline { wake = nil }
      step(.deadline)
    }
  }

  private func execute(_ effect: NodeEffect, _ member: MemberNode) {
    switch effect {
    case .send(let packet):
      if !host.send(packet) { member.events.append(.notSent(packet.envelope)) }
    case .sendChunk(let envelope, let file): sendChunk(envelope, file)
    case .execute(let lane, let job): execute(job, lanes[lane]!, on: HostLane(lane))
    case .fetch(let fetch, let source, let bytesMax): self.fetch(fetch, source, bytesMax)
    case .examine(let uid, let examination): examine(uid, examination)
    case .inspect(let arrival): inspect(arrival)
    case .apply(let index): applyTarget = max(applyTarget, index)
    case .restore(let name, let uid): restore(name, uid, member.node.group)
    case .verify(let file, let info): verify(file, info, member.node.group)
    case .capture:
      snapshots.isDue = true
      captureIfAsked()
    case .save(let header): save(header)
    case .resolve(let id, let outcome): resolve(id, outcome)
    case .readReady(let id, let index): requests.take(read: id)?(.success(index))
    case .readFailed(let id, let refusal):
      guard let reply = requests.take(read: id) else { break }
      refuse { reply(.failure(ReplicatedLogError(refusal))) }
    case .misbehaved(_, let violation): fault = violation
    case .halt(.closed): break
    case .halt(let reason):
      halt = reason
      failure = NodeError(reason)
      if !isStopping { finish(failure) }
    case .closed:
      if failure == nil, let fault = member.node.diskFault {
        halt = fault
        failure = NodeError(halt)
      }
      finish(failure)
    case .role(let role, let term, let leader):
      addresses.follow(leader)
      reachPeers()
      guard role != .halted else { break }
      if leader != nil { metrics.leaderChanged() }
      logger.notice(
        "role",
        metadata: [
          "role": "\(role.rawValue)", "term": "\(term)",
          "leader": "\(leader.map(String.init) ?? "none")",
        ])
    case .report(let report): tell(report)
    }
  }

  private func execute(_ job: DiskJob, _ disk: DiskLane, on lane: HostLane) {
    let writes = lane == .writer ? metrics.writes : nil
    host.execute(on: lane) { [self] in
      let begin = host.now
      if lane == .writer { pace.wrote() }
      let error = disk.execute(job)
      writes?.record(host.now - begin)
      host.execute { [self] in step(.finished(job.id, error)) }
    }
  }

  private func fetch(_ fetch: FetchID, _ source: EntrySource, _ bytesMax: Int) {
    let (directory, index) = (directory, sentIndex)
    host.execute(on: .reader) { [self] in
      let result = Result { () throws(LogError) in
        try source.read(bytesMax: bytesMax, in: directory, index)
      }
      host.execute { [self] in step(.fetched(fetch, result)) }
    }
  }

  private func examine(_ uid: UID, _ examination: SegmentScrub) {
    let directory = pacedDirectory
    // That takes as long as the disk takes for a whole segment: nobody waits behind it.
    host.execute(on: .capture) { [self] in
      let result = Result { () throws(LogError) in try examination.run(in: directory) }
      host.execute { [self] in
        metrics.scrubs.increment(by: examination.bytes)
        step(.examined(uid, result))
      }
    }
  }

  /// Reads a segment that has arrived; who waits for that are its sender and this node.
  private func inspect(_ arrival: IncomingSegment) {
    let directory = directory
    host.execute(on: .reader) { [self] in
      let result = Result { () throws(LogError) in try arrival.run(in: directory) }
      host.execute { [self] in step(.inspected(arrival.info.uid, result)) }
    }
  }

  private func sendChunk(_ envelope: Envelope, _ file: String) {
    guard case .chunk(let chunk) = envelope.message else { return }
    let directory = directory
    host.execute(on: .reader) { [self] in
      let bytes = try? directory.open(file, .read).read(chunk.bytes, at: chunk.offset)
      host.execute { [self] in
        guard let bytes, bytes.count == chunk.bytes else {
          return step(.fileGone(chunk.shipment.uid))
        }
        // One that is lost is sent again with a later heartbeat.
        _ = host.send(Packet(envelope, chunk: bytes))
        host.flush()
      }
    }
  }

  private func verify(_ file: String, _ info: SnapshotInfo, _ group: UID) {
    // Whoever reads for followers is not kept from it by all of this node's own state.
    let isOwn = file == SnapshotWriter.file || SnapshotName(file) != nil
    let directory = isOwn ? pacedDirectory : directory
    host.execute(on: isOwn ? .capture : .reader) { [self] in
      let isSound = SnapshotFile.holds(info, file, group: group, in: directory)
      host.execute { [self] in
        if SnapshotName(file) != nil { metrics.scrubs.increment(by: info.bytes) }
        step(.verified(info.uid, isSound: isSound))
      }
    }
  }

  /// Says what people want to know of.
  func tell(_ report: NodeReport) {
    switch report {
    case .stranger(let peer, let incarnation):
      guard strangers.count < Self.strangersMax, strangers.insert(incarnation).inserted else {
        return
      }
      logger.warning(
        "a directory speaks that is not this member's: what it answers does not count; replace the member",
        metadata: ["peer": "\(peer)", "incarnation": "\(incarnation)"])
    case .fullDisk(let error):
      logger.error(
        "no room on the disk: nothing is acknowledged until there is",
        metadata: ["error": "\(error)"])
    case .damaged(let file, let fault, let lacking):
      metrics.damages.increment()
      scrubs.found(file, fault)
      let entries = lacking.map { "\($0.lowerBound)-\($0.upperBound)" }.joined(separator: ", ")
      logger.error(
        "a file is damaged",
        metadata: [
          "file": "\(file)", "fault": "\(fault)",
          "lacking": "\(entries.isEmpty ? "nothing" : entries)",
        ])
    case .healed(let file):
      metrics.heals.increment()
      scrubs.healed(file)
      logger.notice("a damaged file is mended", metadata: ["file": "\(file)"])
    case .storageWarning(let error): StorageReporter(logger).report(warning: error)
    case .resigned(let reason):
      logger.notice("this node leads no longer", metadata: ["reason": "\(reason)"])
    case .snapshotFailed(let reason):
      // It is tried again, for as long as that takes.
      guard reason != snapshots.trouble else { return }
      snapshots.trouble = reason
      logger.error("trouble with a snapshot", metadata: ["reason": "\(reason)"])
    }
  }

  /// Gives a refusal back a little later: whoever asks again at once must not keep the loop from what would let it
  /// answer.
  func refuse(_ tell: @escaping () -> Void) {
    // Nothing more is done later on a host that ends.
    if case .over = stage { return tell() }
    refusals.append(tell)
    guard refusals.count == 1 else { return }
    host.execute(at: host.now + .milliseconds(1)) { [self] in tellRefusals() }
  }

  private func tellRefusals() {
    let held = refusals
    refusals = []
    for tell in held { tell() }
  }

  // MARK: The end

  func finish(_ error: (any Error)?) {
    if case .over = stage { return }
    stage = .over
    host.closeAll()
    tellRefusals()
    for tell in requests.takeAll() { tell() }
    snapshots.end()
    scrubs.end()
    for (_, reply) in followers + stalled { reply.fail(.stopped) }
    followers = []
    stalled = []
    for reply in exchange(&retryWaiters, with: []) { reply.fail(.stopped) }
    candidate.take()?.reply.fail(.stopped)
    intake.end(halt)
    let machine = machine
    host.execute(on: .machine) { machine.end() }
    // A state may be long.
    pace.hurry(true)
    lanes[.capture]!.end()
    ended(error)
  }
}

private struct HostRandom: RandomNumberGenerator {
  let host: any NodeHost

  func next() -> UInt64 { host.nextRandom() }
}

extension HostLane {
  fileprivate init(_ lane: NodeLane) {
    switch lane {
    case .writer: self = .writer
    case .background: self = .background
    case .snapshots: self = .snapshots
    case .capture: self = .capture
    }
  }
}
