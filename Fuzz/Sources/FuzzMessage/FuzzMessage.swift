// Fuzzes the decoders for peer messages, handshakes and cluster configurations.
//
// Input layout:
//
//   offset size
//        0    1  0: message; 2: handshake; any other value: configuration
//        1       encoded content
//
// Checked properties, for inputs that decode:
// - Messages and handshakes round-trip.
// - The entries of an append request start at `previous.index + 1`, and the packet's batches
//   contain all of them.
// - Validating the same handshake twice gives the same result.
// - A configuration is valid or empty, and encodes to the original bytes.

import FuzzSupport
import LogBuffers
import LogFormat
import Raft
import RaftNode

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(MessageSamples.seeds)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { bytes in
    guard let kind = bytes.first else { return }
    let rest = Bytes(Array(bytes.dropFirst()))
    switch kind {
    case 0: checkMessage(rest)
    case 2: checkHello(rest)
    default: checkConfiguration(rest)
    }
  }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in
    mutation.mutateAll()
    guard mutation.randomBelow(8) != 0 else { return }
    switch mutation.bytes.first {
    case 0: MessagePatch.fixUp(&mutation.bytes)
    case 2 where mutation.bytes.count > 5:
      mutation.bytes.set(mutation.bytes.crc32c(5..<mutation.bytes.count), at: 1)
    default: break
    }
  }
}

/// Recomputes the checksum over the header and fields of a mutated message.
private enum MessagePatch {
  private static let fieldsOffset = 1 + 40

  static func fixUp(_ bytes: inout [UInt8]) {
    guard bytes.count >= fieldsOffset else { return }
    let fieldBytes = (0..<4).reduce(0) { $0 | Int(bytes[1 + 32 + $1]) << (8 * $1) }
    guard fieldBytes <= bytes.count - fieldsOffset else { return }
    bytes.set(bytes.crc32c(5..<fieldsOffset + fieldBytes), at: 1)
  }
}

private func checkMessage(_ bytes: Bytes) {
  guard let packet = try? Packet(decoding: bytes, group: MessageSamples.group) else { return }
  guard let decoded = try? Packet(decoding: packet.encoded, group: MessageSamples.group) else {
    fail("re-encoded message failed to decode: \(packet.envelope)")
  }
  expect(decoded.envelope == packet.envelope, "envelope does not round-trip: \(packet.envelope)")
  expect(decoded.chunk == packet.chunk, "file chunk does not round-trip")
  expect(
    decoded.batches.map(\.bytes) == packet.batches.map(\.bytes), "batches do not round-trip")
  guard case .append(let request) = packet.envelope.message, let entries = request.entries else {
    return
  }
  expect(entries.first == request.previous.index + 1, "entries do not follow the previous index")
  for index in entries.indices {
    expect(
      packet.batches.contains { $0.header.indices.contains(index) },
      "entry \(index) is in none of the batches")
  }
}

private func checkHello(_ bytes: Bytes) {
  guard let hello = try? Hello(decoding: bytes.span) else { return }
  expect(
    (try? Hello(decoding: hello.encoded.span)) == hello, "handshake does not round-trip: \(hello)")
  var registry = PeerRegistry()
  let identity = PeerIdentity(
    id: 1, incarnation: UID(high: 1, low: 1), group: MessageSamples.group, isBootstrapped: true)
  func rejection() -> HandshakeError? {
    do { try registry.admit(hello, local: identity) } catch { return error }
    return nil
  }
  let first = rejection()
  expect(rejection() == first, "repeating a handshake changed its result")
}

private func checkConfiguration(_ bytes: Bytes) {
  guard let configuration = try? Configuration(decoding: bytes.span) else { return }
  expect(configuration.encoded == bytes, "configuration encoding is not canonical")
  expect(
    (try? Configuration(configuration.members, joint: configuration.joint)) == configuration
      || configuration == Configuration(), "decoder accepted an invalid configuration")
}

private enum MessageSamples {
  static let group = UID(high: 1, low: 2)

  static func seeds() -> [SeedCorpus.Seed] {
    let configuration = configuration()
    return messages(configuration).enumerated().map { i, packet in
      ("message-\(i)", [0] + packet.encoded.array)
    } + [
      ("configuration", [1] + configuration.encoded.array), ("hello", [2] + hello.encoded.array),
    ]
  }

  private static var hello: Hello {
    Hello(
      PeerIdentity(id: 2, incarnation: UID(high: 3, low: 2), group: group, isBootstrapped: true),
      boots: [Boot(counter: 1, random: 5), Boot(counter: 2, random: 6)])
  }

  private static func configuration() -> Configuration {
    func member(_ id: NodeID, _ suffrage: Suffrage) -> Member {
      Member(
        id: id, incarnation: UID(high: 3, low: id), address: "node-\(id):70", suffrage: suffrage)
    }
    guard
      let configuration = try? Configuration(
        [member(1, .voter), member(2, .outgoing), member(3, .incoming), member(4, .learner)],
        joint: .explicit)
    else { fail("invalid sample configuration") }
    return configuration
  }

  private static func batch(_ first: LogIndex, _ configuration: Configuration) -> Batch {
    var builder = BatchBuilder(group: group, firstIndex: first)
    let payload = Bytes("an entry")
    builder.append(payload.span, kind: .data, term: 4)
    let members = configuration.encoded
    builder.append(members.span, kind: .configuration, term: 5)
    let framed = builder.finish(.none)
    guard let batch = try? Batch(framed.body) else { fail("invalid sample batch") }
    return batch
  }

  private static func messages(_ configuration: Configuration) -> [Packet] {
    let position = LogPosition(term: 4, index: 9)
    let epoch = ReplicationEpoch(addedAt: 7, boot: Boot(counter: 3, random: .max))
    let batch = batch(10, configuration)
    let slice = LogSlice(
      10...11, runs: [TermRun(firstIndex: 10, term: 4), TermRun(firstIndex: 11, term: 5)],
      bytes: batch.bytes.count,
      configurations: [ConfigurationEntry(index: 11, configuration: configuration)])
    let request = AppendRequest(
      previous: position, entries: slice, commit: 8, epoch: epoch, firstContactIndex: 6, round: 3)
    let info = SnapshotInfo(
      position: position,
      configuration: ConfigurationEntry(index: 3, configuration: configuration),
      uid: UID(high: 4, low: 4), bytes: 100, boundary: LogPosition(term: 2, index: 5))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: 5, epoch: epoch, firstContactIndex: 6)
    let segment = SegmentInfo(
      uid: UID(high: 5, low: 5), previous: position, last: LogPosition(term: 5, index: 20),
      bytes: 100, digest: 7)
    let vote = VoteRequest(term: 5, last: position, voterIncarnation: UID(high: 8, low: 9))
    func packet(
      _ message: Message, _ batches: [Batch] = [], chunk: Bytes = Bytes()
    ) -> Packet {
      Packet(Envelope(from: 1, to: 2, term: 6, message), batches: batches, chunk: chunk)
    }
    let append = packet(.append(request), [batch])
    let snapshot = packet(.chunk(chunk), chunk: Bytes("chunk"))
    let segmentChunk = packet(
      .chunk(
        FileChunk(
          file: .segment(segment), offset: 5, bytes: 5, epoch: epoch, firstContactIndex: 6)),
      chunk: Bytes("chunk"))
    let repairReply = packet(.repairReply(RepairReply(first: 10, compacted: 3)), [batch])
    var entries = BatchBuilder(group: group, firstIndex: 1)
    entries.append(Bytes("an entry").span, kind: .data, term: 0)
    let framed = entries.finish(.none)
    guard let forwarded = try? Batch(framed.body) else { fail("invalid sample batch") }
    let boot = Boot(counter: 1, random: 2)
    let propose = packet(
      .propose(
        ProposeRequest(
          proposal: Proposal(id: RequestID(rawValue: 3), count: 1, bytes: 0), boot: boot,
          sequence: 4)
      ),
      [forwarded])
    let reply = ProposeReply(id: RequestID(rawValue: 3), boot: boot, outcome: .done(position))
    return [
      append, snapshot, segmentChunk, repairReply, propose, packet(.proposeReply(reply)),
      packet(.vote(vote)),
      packet(.repair(RepairRequest(first: 10, last: 11))),
      packet(.preVote(vote)),
      packet(.voteReply(VoteReply(term: 5, isGranted: true))),
      packet(.appendReply(AppendReply(.rejected(previous: 9, hint: position), epoch: epoch))),
      packet(.appendReply(AppendReply(.matched(9), epoch: epoch, round: 2))),
      packet(.chunkReply(FileChunkReply(uid: info.uid, received: 5, epoch: epoch))),
      packet(.read(ReadRequest(id: RequestID(rawValue: 1), boot: Boot(counter: 1, random: 2)))),
      packet(.timeoutNow),
    ]
  }
}
