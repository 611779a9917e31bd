import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import Synchronization

/// Opens a node's log, after bootstrapping or joining a cluster if the data directory is new.
///
/// Invariants:
/// - Each decision of `ClusterBootstrap` is durable before it is announced to a peer.
/// - A data directory belongs to one cluster forever. The group ID is durable before the node
///   accepts a packet from any member.
/// - All mutable state is confined to the event loop.
final class NodeStartup: @unchecked Sendable {
  private enum State {
    /// The data directory is being read, initialized or recovered.
    case opening
    /// The node is agreeing on a new cluster with the other initial members.
    case bootstrapping(ClusterBootstrap, BootstrapFile)
    /// The node is asking the members of an existing cluster for their group ID.
    case joining(BootstrapFile)
    case finished
  }

  /// How long a sole founder listens for a cluster that it already belongs to. The members dial a
  /// node that is down at least once per second.
  private static let soleFounderDelay = Duration.milliseconds(1200)

  private var state = State.opening
  /// Tells the state machine's lane to stop writing the initial state.
  private let isCancelled = Atomic(false)
  private let options: ReplicatedLogOptions
  private let host: any NodeHost
  private let io: NodeIO
  private let applier: Applier
  private let peers: PeerManager
  private let reporter: NodeReporter
  /// Wraps the opened `Node` in a `OpenMember`. A `Node` is noncopyable, so it needs this wrapper
  /// to be passed from the lane that opened it to the event loop.
  private let makeMember: @Sendable (consuming Node) -> OpenMember
  /// Called once on the event loop, unless the startup is cancelled.
  private let completion: (Result<OpenMember, any Error>) -> Void

  init(
    _ options: ReplicatedLogOptions, host: any NodeHost, io: NodeIO, applier: Applier,
    peers: PeerManager, reporter: NodeReporter,
    makeMember: @escaping @Sendable (consuming Node) -> OpenMember,
    completion: @escaping (Result<OpenMember, any Error>) -> Void
  ) {
    self.options = options
    self.host = host
    self.io = io
    self.applier = applier
    self.peers = peers
    self.reporter = reporter
    self.makeMember = makeMember
    self.completion = completion
  }

  func begin() {
    withDirectory(on: .stateMachine) { [self] directory in
      var random = HostRandom(host: host)
      let stored = try NodeOpener.bootstrapState(of: directory, using: &random)
      if case .bootstrapping(let file) = stored { try checkInitialState(file) }
      return stored
    } then: { [self] stored in
      switch (stored, options.origin) {
      case (.member, .known(let group, _, _)?), (.member(let group), _): open(group)
      case (.bootstrapping(let file), nil):
        if options.join.isEmpty { bootstrap(file) } else { findCluster(file) }
      case (.bootstrapping(let file), .known(let group, _, _)?):
        if let members = founders(with: file) { found(members, file) } else { join(group, file) }
      case (.bootstrapping, .unknown?): fail(.halted, "the log in \(options.path) was deleted")
      }
    }
  }

  /// Abandons the startup without calling `completion`. Disk operations in flight still finish, but
  /// their results are ignored.
  func cancel() {
    state = .finished
    isCancelled.store(true, ordering: .relaxed)
  }

  private func complete(_ result: Result<OpenMember, any Error>) {
    state = .finished
    completion(result)
  }

  private func fail(_ code: NodeError.Code, _ message: String) {
    complete(.failure(NodeError(code: code, message: message)))
  }

  /// Runs blocking work on a lane and continues on the event loop. An error fails the startup.
  private func withDirectory<Value: Sendable>(
    on lane: HostLane = .reader, _ work: @escaping @Sendable (any StorageDirectory) throws -> Value,
    then next: @escaping @Sendable (Value) -> Void
  ) {
    io.run(on: lane) { directory in
      Result { try work(directory) }
    } then: { [self] result in
      if case .finished = state { return }
      switch result {
      case .success(let value): next(value)
      case .failure(let error as LogError)
      where error.code == .corrupt && applier.kind == .persistent:
        let message =
          "\(error.message). If no log of the cluster can be recovered, found a new cluster on the "
          + "database with NodeConfiguration.adoptedCluster"
        complete(
          .failure(
            LogError(.corrupt, message, storageError: error.storageError, findings: error.findings))
        )
      case .failure(let error): complete(.failure(error))
      }
    }
  }

  // MARK: Bootstrapping a cluster

  /// Throws if this node is bootstrapping a cluster and `peer` is not one of the initial members.
  func validate(_ peer: PeerIdentity) throws(HandshakeError) {
    if case .bootstrapping(let bootstrap, _) = state, !bootstrap.isRelevant(peer) {
      throw .notInitialMember(peer.id)
    }
  }

  func acceptedHandshake(from peer: PeerIdentity) { advanceBootstrap { $0.receive(peer) } }

  private func bootstrap(_ file: BootstrapFile) {
    // A bootstrap that began without an address also resumes without one.
    let isAlone = !options.usesNetwork || file.initialConfiguration?[options.id]?.address == ""
    let members = isAlone ? [(options.id, "")] : options.peers.map { ($0.id, $0.address) }
    do throws(BootstrapError) {
      let bootstrap = try ClusterBootstrap(options.id, peers: members, file: file)
      state = .bootstrapping(bootstrap, file)
      peers.listen(as: bootstrap.identity)
      reporter.waitingForInitialMembers(bootstrap.missingPeers)
      guard members.count == 1, !isAlone else { return advanceBootstrap { $0.start() } }
      host.execute(at: host.now + Self.soleFounderDelay) { [self] in
        advanceBootstrap { $0.start() }
      }
    } catch {
      fail(.invalidOptions, error.message)
    }
  }

  private func advanceBootstrap(_ body: (inout ClusterBootstrap) -> [ClusterBootstrap.Effect]) {
    guard case .bootstrapping(var bootstrap, let file) = state else { return }
    let missing = bootstrap.missingPeers
    let effects = body(&bootstrap)
    state = .bootstrapping(bootstrap, file)
    peers.listen(as: bootstrap.identity)
    if bootstrap.missingPeers != missing {
      reporter.waitingForInitialMembers(bootstrap.missingPeers)
    }
    execute(effects)
  }

  private func execute(_ effects: [ClusterBootstrap.Effect]) {
    for effect in effects {
      guard case .bootstrapping(let bootstrap, let file) = state else { return }
      switch effect {
      case .save(let members):
        let agreed = BootstrapFile(incarnation: file.incarnation, initialConfiguration: members)
        state = .bootstrapping(bootstrap, agreed)
        withDirectory {
          try agreed.write(in: $0)
        } then: { [self] in
          advanceBootstrap { $0.didSave() }
        }
      case .announce: host.announce()
      case .complete(let members): found(members, file)
      case .fail(let error): fail(.bootstrapFailed, error.message)
      }
    }
  }

  private func found(_ members: Configuration, _ file: BootstrapFile) {
    let (group, seed) = (UID(initialConfiguration: members), host.nextRandom())
    reporter.bootstrapped(group)
    state = .opening
    withDirectory(on: .stateMachine) { [self] in
      try found(members, file, in: $0, seed: seed)
    } then: { [self] in
      open(group)
    }
  }

  /// Returns the founders in `options.origin`, if this directory is one of them.
  private func founders(with file: BootstrapFile) -> Configuration? {
    guard case .known(_, let founders, _)? = options.origin,
      founders.contains(where: { $0.id == options.id && $0.incarnation == file.incarnation })
    else { return nil }
    return try? Configuration(founders)
  }

  // MARK: The initial state

  private var entryBytesMax: Int { options.node.engine.entryBytesMax }

  /// Refuses a state that only a sole founder can replicate. The node has not agreed to a cluster
  /// or joined one yet, so it can still be started again as a sole founder.
  private func checkInitialState(_ file: BootstrapFile) throws {
    let founders = founders(with: file) ?? file.initialConfiguration
    let isJoining = !options.join.isEmpty || options.origin != nil && founders == nil
    guard isJoining || founders?.members.count ?? options.peers.count > 1 else { return }
    try handlingInitialState {
      try applier.requireNoData()
      if !isJoining { _ = try applier.firstEntries(entryBytesMax: entryBytesMax) }
    }
  }

  /// Creates the log of a founder. This repeats after a crash until its snapshot is durable.
  private func found(
    _ members: Configuration, _ file: BootstrapFile, in directory: any StorageDirectory,
    seed: UInt64
  ) throws {
    try handlingInitialState {
      let group = UID(initialConfiguration: members)
      let state =
        members.members.count == 1
        ? try applier.foundingState(of: group, entryBytesMax: entryBytesMax) : nil
      if state != nil { reporter.storingInitialState() }
      try NodeOpener.bootstrap(
        members, file, in: directory, options: options.node, seed: seed,
        reporter: reporter.storage, state: state
      ) { [self] in
        if isCancelled.load(ordering: .relaxed) { throw ReplicatedLogError.stopped }
      }
    }
  }

  /// The control entries that this node needs if it becomes the cluster's first leader.
  private func firstEntries(of node: borrowing OpenedNode) throws -> [ControlEntry] {
    guard node.engine.lastIndex == 0, node.snapshotIndex == 0 else { return [] }
    if applier.kind == .persistent {
      // A joining node leaves its database untouched until it has been added.
      guard node.snapshot != nil else { return [] }
      try handlingInitialState { try applier.saveFirstCheckpoint() }
    }
    do {
      return try handlingInitialState { try applier.firstEntries(entryBytesMax: entryBytesMax) }
    } catch  where node.snapshot == nil {
      // A joining node has no snapshot, and its own initial value may be of any size.
      return []
    }
  }

  /// Converts the application's errors.
  private func handlingInitialState<Value>(_ body: () throws -> Value) throws -> Value {
    do {
      return try body()
    } catch  where !(error is NodeError || error is LogError) {
      throw NodeError(
        code: .stateMachine,
        message: "the state machine cannot provide its initial state: \(error)")
    }
  }

  // MARK: Joining a cluster

  private func findCluster(_ file: BootstrapFile) {
    guard file.initialConfiguration == nil else {
      return fail(
        .invalidOptions,
        "the node in \(options.path) has agreed to bootstrap a cluster and cannot join another; "
          + "start it with its previous options, or use an empty directory")
    }
    state = .joining(file)
    peers.listen(as: PeerIdentity(id: options.id, incarnation: file.incarnation))
    reporter.joining(through: options.join)
    host.startProbe(of: options.join)
  }

  /// Joins the cluster of a peer that replied at one of the join addresses.
  ///
  /// - Throws: If the peer has no cluster. The transport then retries, or tries another address.
  func probeReached(_ peer: PeerIdentity) throws(HandshakeError) {
    guard case .joining(let file) = state else { return }
    guard peer.isBootstrapped, let group = peer.group else { throw .notBootstrapped(peer.id) }
    host.stopProbe()
    join(group, file)
  }

  private func join(_ group: UID, _ file: BootstrapFile) {
    state = .opening
    let seed = host.nextRandom()
    withDirectory { [options, reporter] in
      try NodeOpener.join(
        group, file, in: $0, options: options.node, seed: seed, reporter: reporter.storage)
    } then: { [self] in
      open(group)
    }
  }

  // MARK: Opening the log

  private func open(_ group: UID) {
    let (seed, now) = (host.nextRandom(), host.now)
    // The state machine must be restored on its own lane, before it receives any entries.
    withDirectory(on: .stateMachine) { [self] directory in
      let opened = try NodeOpener.open(
        options.id, directory, group: group, options: options.node, seed: seed,
        reporter: reporter.storage)
      let findings = opened.findings
      let applied = try openStateMachine(of: opened, group: group)
      var opening = applied == 0 ? try firstEntries(of: opened) : []
      if opened.isNewlyRecovered { opening.append(.recovery(nonce: seed)) }
      let member = makeMember(opened.start(applied: applied, seed: ~seed, at: now))
      member.openingEntries = opening
      return (member, findings)
    } then: { [self] (member: OpenMember, findings: [Finding]) in
      for finding in findings {
        reporter.count(finding, addsCorruptFile: member.damage.record(finding))
      }
      didOpen(member)
    }
  }

  /// Returns the index of the last entry that the state machine has applied.
  private func openStateMachine(of node: borrowing OpenedNode, group: UID) throws -> LogIndex {
    do {
      var applied = try applier.open(
        node.snapshot, group: group, incarnation: node.incarnation, lastIndex: node.engine.lastIndex
      ) {
        try epochID(at: $0, of: node)
      }
      // A sole member activates its version at once. If the program then failed to replay the log,
      // the previous one could not start either.
      while applier.activeVersion < applier.supportedVersion, node.isLogFinal,
        applied < node.engine.lastIndex, !isCancelled.load(ordering: .relaxed),
        let request = node.engine.readRequest(from: applied + 1)
      {
        let batches = try io.readForApply(.disk(request), bytesMax: 1 << 20)
        options.node.willApply?(batches)
        applied = try applier.apply(batches).index
      }
      return applied
    } catch {
      throw error as? NodeError
        ?? NodeError(
          code: .stateMachine, message: "the state machine cannot load its state: \(error)")
    }
  }

  private func epochID(at index: LogIndex, of node: borrowing OpenedNode) throws -> UInt64? {
    for start in node.engine.terms.runs.reversed().map(\.firstIndex) {
      guard start <= index, start > node.snapshotIndex,
        let request = node.engine.readRequest(from: start)
      else { continue }
      let batch = try io.readForApply(.disk(request), bytesMax: 1).first?.batch
      if let id = try batch?.entries().first(where: { $0.index == start })?.noopContents?.epochID {
        return id
      }
    }
    return nil
  }

  private func didOpen(_ member: OpenMember) {
    let status = member.node.status
    if let reason = status.halt { return complete(.failure(NodeError(reason, in: options.path))) }
    let members = status.configuration.configuration.members
    if let owner = members.first(where: { $0.incarnation == member.node.incarnation }),
      owner.id != options.id
    {
      return fail(
        .invalidOptions,
        "\(options.path) is the directory of node \(owner.id), but this is node \(options.id); "
          + "start each node with its own directory")
    }
    // A sole voter writes the next configuration itself, and no peer could keep it from leading.
    // A node that may only have lost that entry does not campaign.
    if case .known(_, _, let settled)? = options.origin, status.configuration.index < settled,
      status.lossRecord == nil,
      status.last.index < settled || !member.node.mayHaveOutdatedConfiguration,
      members.filter(\.suffrage.votes).map(\.incarnation) == [member.node.incarnation]
    {
      return fail(
        .inconsistent,
        "\(options.path) is an old copy that lacks the change of members at index \(settled); move it "
          + "away and restart the host, or recover and import it if no other copy remains")
    }
    // Any other member catches up from its peers, and does not vote until then.
    if let committed = (host as? any SharedHost)?.missingCommit(of: member),
      members.filter(\.suffrage.votes).map(\.incarnation) == [member.node.incarnation]
    {
      return fail(
        .inconsistent,
        "the log in \(options.path) ends at index \(status.last.index), but this host has committed "
          + "entry \(committed); stop the host and put back the original, or restart it to accept the loss"
      )
    }
    guard options.usesNetwork || members.map(\.id) == [options.id] else {
      return fail(
        .invalidOptions,
        "the node in \(options.path) belongs to a cluster with other members, so it needs an "
          + "address; start it with its own address in the peer list")
    }
    // Restoring or recovering every node of a cluster would give several clusters.
    if member.node.incarnation.isFounder(ofConfigurationAt: status.configuration.index),
      !member.node.mayHaveOutdatedConfiguration,
      options.join.contains(where: { $0.address != options.localAddress?.address })
        || options.peers.contains(where: { $0.id != options.id })
    {
      return fail(
        .invalidOptions,
        "\(options.path) was restored or recovered as a new cluster of one node, but its settings "
          + "name other nodes. Use only one such node, and start it with itself as its only peer. "
          + "Then let the others join it with empty directories, and add them as members")
    }
    if members.count > 1, let problem = options.localAddress?.wildcardProblem {
      return fail(.invalidOptions, problem)
    }
    complete(.success(member))
  }
}

private struct HostRandom: RandomNumberGenerator {
  let host: any NodeHost

  func next() -> UInt64 { host.nextRandom() }
}
