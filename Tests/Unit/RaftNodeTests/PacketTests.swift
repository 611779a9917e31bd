import LogBuffers
import LogFormat
import Raft
import RaftNode
import TestSupport
import Testing

/// Tests the wire encoding of Raft messages.
@Suite struct PacketTests {
  private let group = UID(high: 1, low: 2)

  private func member(_ id: NodeID, _ suffrage: Suffrage = .voter) -> Member {
    Member(
      id: id, incarnation: UID(high: 3, low: id), address: "node-\(id).example:70\(id)",
      suffrage: suffrage)
  }

  private func batch(_ first: LogIndex, _ terms: [Term], configuration: Configuration? = nil)
    -> Batch
  {
    var builder = BatchBuilder(group: group, firstIndex: first)
    for (i, term) in terms.enumerated() {
      if let configuration, i == terms.count - 1 {
        builder.append(configuration.encoded.span, kind: .configuration, term: term)
      } else {
        builder.append(Bytes("entry \(first + LogIndex(i))").span, kind: .data, term: term)
      }
    }
    let framed = builder.finish(.none)
    guard let batch = try? Batch(framed.body) else {
      preconditionFailure("failed to decode a newly built batch")
    }
    return batch
  }

  private let epoch = ReplicationEpoch(addedAt: 7, boot: Boot(counter: 3, random: .max))
  private let position = LogPosition(term: 4, index: 9)

  /// Returns packets that cover every message kind, with their attachments.
  private func packets() throws -> [Packet] {
    let configuration = try Configuration(
      [member(1), member(2, .outgoing), member(3, .incoming), member(4, .learner)],
      joint: .explicit)
    let vote = VoteRequest(
      term: 5, last: position, voterIncarnation: UID(high: 8, low: 9), isTransfer: true)
    let boot = Boot(counter: 1, random: 2)
    let snapshot = SnapshotInfo(
      position: position,
      configuration: ConfigurationEntry(index: 3, configuration: configuration),
      uid: UID(high: 4, low: 4), bytes: 1 << 40, boundary: LogPosition(term: 2, index: 5))
    let batches = [batch(8, [4, 4, 4]), batch(11, [4, 5, 5], configuration: configuration)]
    // The first batch starts at index 8, before the first appended entry.
    let entries = LogSlice(
      10...13, runs: [TermRun(firstIndex: 10, term: 4), TermRun(firstIndex: 12, term: 5)],
      bytes: batches.reduce(0) { $0 + $1.bytes.count },
      configurations: [ConfigurationEntry(index: 13, configuration: configuration)])
    let request = AppendRequest(
      previous: position, entries: entries, commit: 8, epoch: epoch, firstContactIndex: 6,
      acknowledged: LogPosition(term: 2, index: 3), round: 11, electionTimeoutMilliseconds: 1200)
    let heartbeat = AppendRequest(
      previous: LogPosition(), commit: 0, epoch: ReplicationEpoch(), sentAt: .seconds(77),
      requestsLease: true)
    let timing = HeartbeatTiming(
      sentAt: .seconds(77), voteLease: .milliseconds(150), writeLatency: .microseconds(3),
      applied: 7)
    let chunk = FileChunk(
      file: .snapshot(snapshot), offset: 99, bytes: 5, epoch: epoch, firstContactIndex: 1)
    let segment = SegmentInfo(
      uid: UID(high: 6, low: 6), previous: position, last: LogPosition(term: 5, index: 20),
      bytes: 64 << 20, digest: 0xD16E_5701)
    let segmentChunk = FileChunk(
      file: .segment(segment), offset: 99, bytes: 5, epoch: epoch, firstContactIndex: 1)
    let id = RequestID(rawValue: .max)
    let plain: [Message] = [
      .preVote(vote), .vote(vote), .preVoteReply(VoteReply(term: 5, isGranted: false)),
      .voteReply(VoteReply(term: 5, isGranted: true)), .append(heartbeat),
      .appendReply(AppendReply(.matched(12), epoch: epoch, round: 4, timing: timing)),
      .appendReply(AppendReply(.rejected(previous: 12, hint: position), epoch: epoch)),
      .appendReply(AppendReply(.bootMismatch, epoch: ReplicationEpoch(boot: boot))),
      .appendReply(AppendReply(.staleTerm, epoch: epoch)),
      .appendReply(AppendReply(.busy, epoch: epoch)),
      .appendReply(AppendReply(.entryLost(7), epoch: epoch)),
      .chunkReply(FileChunkReply(uid: snapshot.uid, received: 77, epoch: epoch)),
      .timeoutNow, .read(ReadRequest(id: id, boot: boot)),
      .repair(RepairRequest(first: 3, last: 1 << 40)),
      .repairReply(RepairReply(first: 3, compacted: 70, corruptThrough: 9, applied: 80)),
      .runtime(Bytes("contents")),
      .readReply(ReadReply(id: id, boot: boot, index: 5)),
      .readReply(ReadReply(id: id, boot: boot, index: nil)),
    ]
    let outcomes: [RequestOutcome] = [
      .done(position), .unknown, .rejected(.notLeader(hint: nil)), .rejected(.malformed),
      .rejected(.overloaded(waiting: 5, limit: 6, unit: .bytes)), .rejected(.fenced(current: 9)),
      .rejected(.transferring(to: 3)), .rejected(.noSpace), .rejected(.reclaimingSpace),
      .rejected(.tooLargeForDisk(bytes: 9, limit: 8)), .rejected(.unexpectedIndex(last: 7)),
    ]
    let proposal = Proposal(id: id, count: 3, bytes: proposedBytes, fence: 5)
    func envelope(_ message: Message) -> Envelope { Envelope(from: 1, to: 2, term: 5, message) }
    return plain.map { Packet(envelope($0)) } + [
      Packet(envelope(.append(request)), batches: batches),
      Packet(envelope(.chunk(chunk)), chunk: Bytes("chunk")),
      Packet(envelope(.chunk(segmentChunk)), chunk: Bytes("parts")),
      Packet(envelope(.repairReply(RepairReply(first: 10, compacted: 2))), batches: batches),
      Packet(
        envelope(.propose(ProposeRequest(proposal: proposal, boot: boot, sequence: 8))),
        batches: [batch(1, [0, 0, 0])]),
    ]
      + outcomes.map {
        Packet(envelope(.proposeReply(ProposeReply(id: id, boot: boot, outcome: $0))))
      }
  }

  /// The size of the batch that the leader builds from the three proposed entries.
  private var proposedBytes: Int {
    Layout.bodyHeader + 3 * Layout.tableRow + 3 * "entry 1".utf8.count
  }

  @Test func packetsRoundTrip() throws {
    for packet in try packets() {
      let decoded = try Packet(decoding: packet.encoded, group: group)
      #expect(decoded.envelope == packet.envelope)
      #expect(
        decoded.chunk == packet.chunk && decoded.batches.map(\.bytes) == packet.batches.map(\.bytes)
      )
      #expect(decoded.encoded == packet.encoded)
    }
  }

  /// Encodes and decodes a forwarded proposal of one entry.
  private func forward(_ kind: EntryKind, ifLastIndexIs index: LogIndex? = nil) throws -> Proposal?
  {
    var builder = BatchBuilder(group: group, firstIndex: 1)
    builder.append(Bytes("entry").span, kind: kind, term: 0)
    var proposal = Proposal(id: RequestID(rawValue: 1), count: 1, bytes: 0)
    proposal.expectedLastIndex = index
    (proposal.spaceUse, proposal.stateBytes) = kind == .control ? (.deletion, 0) : (.delivery, 96)
    let request = ProposeRequest(proposal: proposal, boot: Boot(counter: 1, random: 2), sequence: 1)
    let packet = Packet(
      Envelope(from: 1, to: 2, term: 5, .propose(request)),
      batches: [try Batch(builder.finish(.none).body)])
    let message = try Packet(decoding: packet.encoded, group: group).envelope.message
    return if case .propose(let decoded) = message { decoded.proposal } else { nil }
  }

  @Test(arguments: [nil, 0, 7, .max] as [LogIndex?], [EntryKind.data, .control])
  func forwardedProposalKeepsConditionAndKind(_ index: LogIndex?, _ kind: EntryKind) throws {
    let proposal = try #require(try forward(kind, ifLastIndexIs: index))
    #expect(proposal.expectedLastIndex == index && proposal.kind == kind)
    #expect(
      (proposal.spaceUse, proposal.stateBytes)
        == (kind == .control ? (.deletion, 0) : (.delivery, 96)))
  }

  @Test(arguments: [EntryKind.noop, .configuration, EntryKind(rawValue: 200)])
  func forwardedProposalOfInternalKindIsRejected(_ kind: EntryKind) {
    #expect(throws: FormatError.self) { try forward(kind) }
  }

  @Test func outOfRangeIndicesAreRejected() {
    let snapshot = SnapshotInfo(
      position: position, configuration: ConfigurationEntry(index: 0, configuration: .init()),
      uid: group, bytes: 5, boundary: LogPosition(term: 1, index: .max))
    let chunk = FileChunk(
      file: .snapshot(snapshot), offset: 0, bytes: 5, epoch: epoch, firstContactIndex: 1)
    let reply = ProposeReply(
      id: RequestID(rawValue: 1), boot: Boot(counter: 1, random: 2),
      outcome: .rejected(.unexpectedIndex(last: .max)))
    for packet in [
      Packet(Envelope(from: 1, to: 2, term: 5, .chunk(chunk)), chunk: Bytes("chunk")),
      Packet(Envelope(from: 1, to: 2, term: 5, .proposeReply(reply))),
    ] {
      let bytes = packet.encoded
      let error = #expect(throws: FormatError.self) { try Packet(decoding: bytes, group: group) }
      #expect(error?.code == .outOfRange)
    }
  }

  /// Every byte is covered by a checksum.
  @Test func truncatedExtendedOrCorruptPacketsAreRejected() throws {
    for packet in try packets() {
      let bytes = packet.encoded.array
      for length in 0..<bytes.count { expectDecodingFails(Array(bytes.prefix(length))) }
      expectDecodingFails(bytes + [0])
      for i in bytes.indices {
        for bit in 0..<8 as Range<UInt8> {
          var flipped = bytes
          flipped[i] ^= 1 << bit
          expectDecodingFails(flipped)
        }
      }
    }
  }

  private func expectDecodingFails(
    _ bytes: [UInt8], sourceLocation: SourceLocation = #_sourceLocation
  ) {
    let isDecoded = (try? Packet(decoding: Bytes(bytes), group: group)) != nil
    #expect(!isDecoded, sourceLocation: sourceLocation)
  }

  /// All checksums are valid here, so only the consistency checks can reject these packets.
  @Test func batchesThatDoNotMatchEntriesAreRejected() throws {
    func code(_ batches: [Batch], through last: LogIndex, group: UID? = nil) -> FormatError.Code? {
      let entries = LogSlice(10...last, term: 4, bytes: 0)
      let request = AppendRequest(
        previous: position, entries: entries, commit: 8, epoch: epoch)
      let packet = Packet(Envelope(from: 1, to: 2, term: 5, .append(request)), batches: batches)
      do {
        _ = try Packet(decoding: packet.encoded, group: group ?? self.group)
        return nil
      } catch {
        return error.code
      }
    }
    let valid = batch(10, [4, 4, 4])
    #expect(code([valid], through: 12) == nil)
    #expect(code([valid], through: 11) == nil, "a batch may extend past the last entry")
    #expect(code([valid], through: 13) == .inconsistent)
    #expect(code([], through: 12) == .inconsistent)
    #expect(code([batch(11, [4, 4])], through: 12) == .inconsistent)
    #expect(code([batch(7, [4, 4]), valid], through: 12) == .inconsistent)
    #expect(code([valid, batch(14, [4])], through: 14) == .inconsistent, "gap between batches")
    #expect(code([valid, valid], through: 12) == .inconsistent, "duplicate batch")
    #expect(code([valid, batch(13, [3])], through: 13) == .inconsistent, "decreasing terms")
    #expect(code([valid], through: 12, group: UID(high: 0, low: 0)) == .inconsistent)
    let truncated = try Configuration([member(1)]).encoded.array.dropLast()
    var builder = BatchBuilder(group: group, firstIndex: 10)
    builder.append(Bytes(Array(truncated)).span, kind: .configuration, term: 4)
    let framed = builder.finish(.none)
    let malformed = try Batch(framed.body)
    #expect(code([malformed], through: 10) == .truncated, "truncated configuration")
  }
}

@Suite struct ConfigurationCodingTests {
  private func member(_ id: NodeID, _ suffrage: Suffrage, _ address: String = "") -> Member {
    Member(id: id, incarnation: UID(high: 1, low: id), address: address, suffrage: suffrage)
  }

  @Test func configurationRoundTripsAndRejectsWrongLength() throws {
    let joint = try Configuration(
      [
        member(1, .voter, "größe:1"), member(2, .incoming), member(9, .demoted),
        member(.max, .learner),
      ],
      joint: .automatic)
    let stable = try Configuration([member(1, .voter), member(2, .learner)])
    var joining = member(5, .joining, "there:2")
    let growing = try Configuration([member(1, .voter), joining])
    joining.replaced = 1
    let changing = try Configuration([member(1, .voter), joining])
    for configuration in [joint, stable, growing, changing, Configuration()] {
      let bytes = configuration.encoded
      #expect(try Configuration(decoding: bytes.span) == configuration)
      for length in 0..<bytes.count {
        #expect((try? Configuration(decoding: bytes[0..<length].span)) == nil)
      }
      #expect((try? Configuration(decoding: Bytes(bytes.array + [0]).span)) == nil)
    }
  }

  @Test func invalidConfigurationEncodingIsRejected() throws {
    let bytes = try Configuration([member(1, .voter), member(2, .learner)]).encoded.array
    func code(_ change: (inout [UInt8]) -> Void) -> FormatError.Code? {
      var changed = bytes
      change(&changed)
      do {
        _ = try Configuration(decoding: Bytes(changed).span)
        return nil
      } catch {
        return error.code
      }
    }
    #expect(code { $0[0] = 2 } == .unsupported)
    #expect(code { $0[1] = 3 } == .outOfRange)
    #expect(code { $0[3] = 0xFF } == .outOfRange)
    #expect(code { $0[4] = 2 } == .inconsistent, "duplicate member ID")
    #expect(code { $0[28] = 0 } == .inconsistent, "no voters")
    #expect(code { $0[28] = 2 } == .inconsistent, "incoming voter outside joint consensus")
    #expect(code { $0[28] = 9 } == .unsupported)
    #expect(code { $0[30] = 0xFF } == .outOfRange, "address too long")
  }
}
