import FuzzSupport
import LogFormat
import Raft
import RaftSimulation

/// Drives one Raft core with local events and arbitrary peer messages in any order.
///
/// Each event is a 12-byte record:
///
///     offset size
///          0    1  event or message type
///          1    1  sender of the message
///          2    1  term of the message
///          3    9  type-specific fields
///
/// Most fields are reduced to small numbers, so that they often match the core's terms and indices.
final class HostilePeers {
  private let cluster: CoreCluster
  private let id: NodeID = 1

  init(seed: UInt64) {
    var options = RaftOptions()
    options.preVote = seed & 1 == 0
    options.checkQuorum = seed & 2 == 0
    options.tailBytesMax = seed & 8 == 0 ? 1 : 1 << 20
    cluster = CoreCluster(voters: seed & 16 == 0 ? 3 : 1, spares: 4, options: options, seed: seed)
    cluster.entriesKept = seed & 4 == 0 ? 0 : 10_000
    cluster.autoCompletes = false
  }

  func run(_ records: [ArraySlice<UInt8>]) {
    for record in records {
      perform(Array(record))
      // Discard the core's outgoing messages.
      cluster.drop()
      check()
    }
  }

  private func check() {
    for violation in cluster.node(id).violations {
      switch violation {
      case .protocolViolation: continue
      case .halted(.invariant(let rule)): fail("invariant violated: \(rule)")
      case .halted: continue
      case .invalidEffect(let message): fail(message)
      }
    }
  }

  private func perform(_ b: [UInt8]) {
    switch b[0] % 32 {
    case 0..<18: deliverMessage(b)
    case 18, 19: cluster.completeWrites(id, 1 + Int(b[3] % 4))
    case 20: cluster.apply(id, 1 + Int(b[3] % 8))
    case 21: cluster.fireTimer(id)
    case 22: _ = cluster.propose(id, count: 1 + Int(b[3] % 3), bytes: Int(b[4]))
    case 23: _ = cluster.read(id)
    case 24: _ = cluster.changeMembers(id, change(b))
    case 25: _ = cluster.transferLeadership(id, to: peer(b[3]))
    case 26: cluster.takeSnapshot(id)
    case 27: cluster.completeInstall(id)
    case 28: cluster.completeFetch(id, 1 + Int(b[3] % 8))
    case 29:
      if cluster.node(id).isUp { cluster.crash(id) } else { cluster.start(id) }
    case 30 where b[3] == 77: cluster.step(id, .storageFailed("injected failure"))
    case 30:
      cluster.step(id, b[3] & 1 == 0 ? .unreachable(peer(b[4])) : .fileUnavailable(uid(b[4])))
    default: cluster.failInstall(id)
    }
  }

  // MARK: Peer messages

  private func deliverMessage(_ b: [UInt8]) {
    let from: NodeID = b[1] == 255 ? 0 : 1 + NodeID(b[1] % 6)
    let term: Term = b[2] == 255 ? .max : Term(b[2] % 8)
    let envelope = Envelope(from: from, to: id, term: term, message(b, term))
    var packet = CorePacket(scripted: envelope)
    if case .chunk(let chunk) = envelope.message {
      // Derive the state machine's state from the log position, because two snapshots at the same
      // position must have the same state.
      let position = chunk.file.last
      packet.state = CoreState(applied: position.index, chainHash: position.term)
    }
    cluster.deliver(packet)
  }

  private func segment(_ b: [UInt8]) -> SegmentInfo {
    SegmentInfo(
      uid: uid(b[3]), previous: position(b[4], b[5]), last: position(b[6], b[7]),
      bytes: number(b[10]), digest: 0)
  }

  private func message(_ b: [UInt8], _ term: Term) -> Message {
    switch b[0] % 32 {
    case 0: .preVote(vote(b, term &+ (b[9] == 9 ? 2 : 1)))
    case 1: .vote(vote(b, b[9] == 9 ? term &+ 1 : term))
    case 2: .preVoteReply(VoteReply(term: Term(b[3] % 8), isGranted: b[4] & 1 == 0))
    case 3: .voteReply(VoteReply(term: Term(b[3] % 8), isGranted: b[4] & 1 == 0))
    case 4...8: .append(append(b))
    case 9, 10: .appendReply(AppendReply(result(b), epoch: epoch(b), round: UInt64(b[8] % 6)))
    case 11, 12:
      .chunk(
        FileChunk(
          file: b[0] & 32 == 0 ? .snapshot(snapshot(b)) : .segment(segment(b)),
          offset: number(b[8]), bytes: number(b[9]), epoch: epoch(b),
          firstContactIndex: LogIndex(b[7] % 16)))
    case 13:
      .chunkReply(FileChunkReply(uid: uid(b[3]), received: number(b[8]), epoch: epoch(b)))
    case 14: .timeoutNow
    case 15: .read(ReadRequest(id: RequestID(rawValue: UInt64(b[3])), boot: boot(b[10])))
    case 16 where b[4] & 1 == 0:
      .propose(
        ProposeRequest(
          proposal: Proposal(
            id: RequestID(rawValue: UInt64(b[3])), count: number(b[5]), bytes: number(b[6]),
            fence: b[7] < 128 ? nil : Term(b[7] % 8)),
          boot: boot(b[10]), sequence: UInt64(b[8] % 8)))
    case 16:
      .proposeReply(
        ProposeReply(
          id: RequestID(rawValue: UInt64(b[3] % 8)), boot: boot(b[10]),
          outcome: b[5] & 1 == 0 ? .unknown : .done(position(b[6], b[7]))))
    default:
      .readReply(
        ReadReply(
          id: RequestID(rawValue: UInt64(b[3] % 8)), boot: boot(b[10]),
          index: b[4] == 0 ? nil : LogIndex(b[4])))
    }
  }

  private func number(_ byte: UInt8) -> Int {
    switch byte {
    case 255: .max
    case 254: -1
    default: Int(byte % 4)
    }
  }

  private func position(_ term: UInt8, _ index: UInt8) -> LogPosition {
    LogPosition(term: Term(term % 8), index: index == 255 ? .max : LogIndex(index % 16))
  }

  private func boot(_ byte: UInt8) -> Boot {
    byte < 200 ? cluster.node(id).boot : Boot(counter: UInt64(byte % 4), random: UInt64(byte % 3))
  }

  private func epoch(_ b: [UInt8]) -> ReplicationEpoch {
    ReplicationEpoch(
      addedAt: b[11] < 200 ? 0 : LogIndex(b[11] % 8), boot: b[10] == 255 ? nil : boot(b[10]))
  }

  private func vote(_ b: [UInt8], _ term: Term) -> VoteRequest {
    VoteRequest(
      term: term, last: position(b[3], b[4]),
      voterIncarnation: CoreCluster.member(b[5] < 250 ? id : 2).incarnation,
      isTransfer: b[6] & 1 == 0)
  }

  private func append(_ b: [UInt8]) -> AppendRequest {
    let previous = position(b[3], b[4])
    return AppendRequest(
      previous: previous, entries: entries(after: previous, b), commit: LogIndex(b[7] % 20),
      epoch: epoch(b), firstContactIndex: LogIndex(b[9] % 16),
      acknowledged: b[9] < 240 ? nil : position(b[9], b[8]), round: UInt64(b[8]))
  }

  private func entries(after previous: LogPosition, _ b: [UInt8]) -> LogSlice? {
    let count = LogIndex(b[5] % 5)
    guard count > 0, previous.index < .max - 8 else { return nil }
    var runs: TermRuns = [TermRun(firstIndex: previous.index + 1, term: Term(b[6] % 8))]
    for i in 1..<max(count, 2) where i < count && b[6] >> i & 1 == 1 {
      runs.append(TermRun(firstIndex: previous.index + 1 + i, term: runs.last!.term + 1))
    }
    let first = previous.index + (b[5] == 255 ? 2 : 1)
    let last = previous.index + count
    guard first <= last else { return nil }
    var configurations: [ConfigurationEntry] = []
    if b[7] >= 200, let configuration = configuration(b[8]) {
      configurations = [ConfigurationEntry(index: last, configuration: configuration)]
    }
    return LogSlice(first...last, runs: runs, bytes: Int(b[9]), configurations: configurations)
  }

  private func result(_ b: [UInt8]) -> AppendReply.Result {
    switch b[3] % 4 {
    case 0, 1: .matched(b[4] == 255 ? .max : LogIndex(b[4] % 20))
    case 2: .rejected(previous: LogIndex(b[4] % 20), hint: position(b[5], b[6]))
    default: [.bootMismatch, .staleTerm, .busy][Int(b[4] % 3)]
    }
  }

  // MARK: Snapshots and members

  private func uid(_ byte: UInt8) -> UID { UID(high: 9, low: UInt64(byte % 4)) }

  /// Returns a configuration in which bits 0-3 of `byte` select the members 1 to 4, or `nil` if
  /// that configuration is invalid.
  private func configuration(_ byte: UInt8) -> Configuration? {
    let ids = (1...4 as ClosedRange<NodeID>).filter { byte >> ($0 - 1) & 1 == 1 }
    return try? Configuration(ids.map { CoreCluster.member($0) })
  }

  private func snapshot(_ b: [UInt8]) -> SnapshotInfo {
    let position = position(b[4], b[5])
    let configuration =
      (try? Configuration([CoreCluster.member(1), CoreCluster.member(2)])) ?? Configuration()
    return SnapshotInfo(
      position: position,
      configuration: ConfigurationEntry(
        index: LogIndex(b[6] % 8), configuration: configuration),
      uid: uid(b[3]), bytes: 1 + Int(b[6] % 4))
  }

  private func peer(_ byte: UInt8) -> NodeID { 1 + NodeID(byte % 6) }

  private func change(_ b: [UInt8]) -> MembershipChange {
    func memberChange(_ kind: UInt8, _ target: UInt8) -> MemberChange {
      switch kind % 4 {
      case 0: .remove(peer(target))
      case 1: .learner(CoreCluster.member(peer(target)))
      default: .voter(CoreCluster.member(peer(target)))
      }
    }
    return switch b[3] % 5 {
    case 0: .leaveJoint
    case 1: .joint([memberChange(b[4], b[5]), memberChange(b[6], b[7])], .explicit)
    default: .change([memberChange(b[4], b[5])])
    }
  }
}
