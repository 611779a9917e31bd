import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests that a follower either adopts a transferred segment byte for byte or rejects all of it.
@Suite struct IncomingSegmentTests {
  private let leader = Member(id: 2, incarnation: UID(high: 1, low: 2))
  private let fixture: SingleNodeFixture
  private let epoch: ReplicationEpoch

  init() throws { try self.init(NodeOptions()) }

  private init(_ options: NodeOptions) throws {
    fixture = try SingleNodeFixture(options, peers: [leader])
    epoch = ReplicationEpoch(boot: fixture.node.boot)
  }

  /// Builds a sealed segment file and its metadata, as the leader would send them.
  private func makeSegment(
    _ indices: ClosedRange<LogIndex>, previousTerm term: Term = 1, sequence: UInt64 = 7,
    members: Configuration? = nil
  ) throws -> (info: SegmentInfo, file: Bytes) {
    let header = SegmentHeader(
      purpose: .roll, group: fixture.node.group, uid: UID(high: 5, low: indices.lowerBound),
      salt: 3, sequence: sequence, firstIndex: indices.lowerBound, previousTerm: term)
    var copy = SegmentCopy(header: header)
    for index in indices {
      var builder = BatchBuilder(group: fixture.node.group, firstIndex: index)
      if let members, index == indices.upperBound {
        builder.append(members.encoded.span, kind: .configuration, term: 1)
      } else {
        builder.append(Bytes("entry \(index)").span, kind: .data, term: 1)
      }
      try copy.append(try Batch(builder.finish(.none).body), index...index)
    }
    let sealed = copy.sealed()
    let seal = try #require(sealed.record.seal)
    let disk = SimulatedDisk()
    var executor = DiskExecutor(directory: disk)
    try executor.run(sealed.writeSteps + sealed.renameSteps)
    let info = SegmentInfo(
      uid: header.uid, previous: LogPosition(term: term, index: indices.lowerBound - 1),
      last: LogPosition(term: 1, index: indices.upperBound), bytes: seal.size, digest: seal.digest)
    return (info, try disk.open(sealed.record.fileName, .read).read(seal.size, at: 0))
  }

  private func send(_ info: SegmentInfo, _ file: Bytes, term: Term = 1) {
    for start in stride(from: 0, to: file.count, by: 10_000) {
      let range = start..<min(start + 10_000, file.count)
      let chunk = FileChunk(
        file: .segment(info), offset: range.lowerBound, bytes: range.count, epoch: epoch,
        firstContactIndex: 10)
      fixture.deliver(.chunk(chunk), from: leader, term: term, chunk: file[range])
    }
  }

  /// Returns the name of the file in the data directory that has exactly these contents.
  private func name(of file: Bytes) throws -> String? {
    try fixture.disk.list().map(\.name).first {
      try fixture.disk.open($0, .read).read(file.count + 1, at: 0) == file
    }
  }

  private func expectIntact(through last: LogIndex) throws {
    for index in 1...last {
      let found = try fixture.batches(from: index, through: index)
      let entries = try found.flatMap { try $0.batch.entries(in: index...index) }
      #expect(entries.map(\.index) == [index])
    }
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(fixture.disk, depth: .full))
    #expect(diagnosis.blockingFindings.isEmpty)
    // Unused preallocated files are reported as leftovers.
    #expect(diagnosis.findings.allSatisfy { $0.verdict == .leftover })
  }

  private var lastSent: Message? { fixture.sent.last }

  @Test func segmentIsAdoptedUnmodified() throws {
    let members = fixture.node.status.configuration.configuration
    let first = try makeSegment(1...5, previousTerm: 0, sequence: 1)
    // The leader's segment sequence numbers collide with the follower's own, so the follower must
    // give the files new names.
    let second = try makeSegment(6...9, sequence: 3, members: members)
    send(first.info, first.file)
    #expect(lastSent == .appendReply(AppendReply(.matched(5), epoch: epoch)))
    send(second.info, second.file)
    #expect(lastSent == .appendReply(AppendReply(.matched(9), epoch: epoch)))
    #expect(fixture.node.applied == 9 && fixture.node.status.configuration.index == 9)
    for file in [first.file, second.file] {
      let name = try #require(try name(of: file))
      let header = try SegmentHeader(decoding: file.span)
      #expect(SegmentName(name)?.firstIndex == header.firstIndex && name != header.fileName)
    }
    try expectIntact(through: 9)
    // Regular appends still work, and all entries survive a restart.
    var builder = BatchBuilder(group: fixture.node.group, firstIndex: 10)
    builder.append(Bytes("entry 10").span, kind: .data, term: 1)
    let batch = try Batch(builder.finish(.none).body)
    let request = AppendRequest(
      previous: second.info.last, entries: LogSlice(10...10, term: 1, bytes: batch.bytes.count),
      commit: 10, epoch: epoch, firstContactIndex: 10)
    fixture.deliver(.append(request), from: leader, term: 1, batches: [batch])
    #expect(fixture.node.applied == 10)
    try fixture.reopen()
    #expect(fixture.node.lastPosition.index == 10)
    try expectIntact(through: 10)
  }

  /// The sequence numbers in the two segment headers decrease. An offline tool without a manifest
  /// must ignore them and use the order in which the follower added the segments to its log.
  @Test func adoptedSegmentsAreRecoverableWithoutManifest() throws {
    let first = try makeSegment(1...5, previousTerm: 0, sequence: 40)
    let second = try makeSegment(6...9, sequence: 20)
    send(first.info, first.file)
    send(second.info, second.file)
    fixture.step(.close)
    for name in ManifestHeader.names { try fixture.disk.remove(name) }
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(fixture.disk, depth: .full))
    #expect(try RepairPlan.losses(of: diagnosis, in: fixture.disk).allSatisfy { $0.first > 9 })
  }

  @Test(arguments: [false, true]) func abandonedTransferLeavesNoFile(restarts: Bool) throws {
    func hasFile() throws -> Bool { try fixture.disk.list().contains { $0.name.hasSuffix(".tmp") } }
    let (info, file) = try makeSegment(1...5, previousTerm: 0)
    send(info, file[0..<10_000])
    fixture.step(.capacityMeasured(1 << 30))
    #expect(try hasFile())
    if restarts {
      try fixture.reopen()
    } else {
      var builder = BatchBuilder(group: fixture.node.group, firstIndex: 1)
      builder.append(Bytes("entry 1").span, kind: .data, term: 1)
      let batch = try Batch(builder.finish(.none).body)
      let request = AppendRequest(
        previous: LogPosition(), entries: LogSlice(1...1, term: 1, bytes: batch.bytes.count),
        commit: 1, epoch: epoch, firstContactIndex: 10)
      fixture.deliver(.append(request), from: leader, term: 2, batches: [batch])
      fixture.step(.capacityMeasured(1 << 30))
    }
    #expect(try !hasFile())
  }

  /// The offsets cover the segment header, a frame header, a payload, the padding and the footer.
  @Test(arguments: [20, 100, 4096 + 10, 4096 + 130, 8000, -10, -4000])
  func corruptSegmentIsDeclined(_ offset: Int) throws {
    let (info, file) = try makeSegment(1...5, previousTerm: 0)
    var bytes = file.array
    bytes[offset < 0 ? bytes.count + offset : offset] ^= 4
    send(info, Bytes(bytes))
    #expect(lastSent == .chunkReply(FileChunkReply(uid: info.uid, received: nil, epoch: epoch)))
    #expect(fixture.node.lastPosition.index == 0 && fixture.halt == nil)
    #expect(try !fixture.disk.list().contains { $0.name.hasSuffix(".tmp") })
    send(info, file)
    #expect(fixture.node.applied == 5)
  }

  /// A segment is rejected if it has entries past the last index that the leader announced. The
  /// leader may have truncated those entries.
  @Test func segmentWithExtraEntriesIsRejected() throws {
    var (info, file) = try makeSegment(1...5, previousTerm: 0)
    info.last.index = 4
    send(info, file)
    #expect(fixture.node.lastPosition.index == 0 && fixture.halt == nil)
  }

  /// The follower declines a segment that might never fit within its quota, so that the leader
  /// sends the entries in appends instead.
  @Test func segmentTooLargeForQuotaIsDeclined() throws {
    var options = NodeOptions()
    options.engine.initialSegmentBytes = 64 << 10
    options.engine.reserveBytes = 0
    options.engine.bytesMax = 400 << 10
    let small = try IncomingSegmentTests(options)
    var (info, file) = try small.makeSegment(1...5, previousTerm: 0)
    small.send(info, file)
    #expect(small.fixture.node.applied == 5)
    info.previous = info.last
    info.last.index = 9
    info.uid = UID(high: 9, low: 9)
    info.bytes = 101 << 10
    small.send(info, file)
    let decline = FileChunkReply(uid: info.uid, received: nil, epoch: small.epoch)
    #expect(small.lastSent == .chunkReply(decline))
  }

  /// Sends an entry for each size, in batches of their own.
  private func append(
    _ sizes: [Int], after previous: LogPosition = LogPosition(), term: Term, commit: LogIndex = 0
  ) throws {
    let indices = previous.index + 1...previous.index + LogIndex(sizes.count)
    let batches = try zip(indices, sizes).map { index, size in
      var builder = BatchBuilder(group: fixture.node.group, firstIndex: index)
      builder.append(Bytes([UInt8](repeating: 1, count: size)).span, kind: .data, term: term)
      return try Batch(builder.finish(.none).body)
    }
    let request = AppendRequest(
      previous: previous, entries: LogSlice(indices, term: term, bytes: sizes.reduce(0, +)),
      commit: commit, epoch: epoch, firstContactIndex: 10)
    fixture.deliver(.append(request), from: leader, term: term, batches: batches)
  }

  private func retryWrites(capacity: Int?) {
    (fixture.disk.capacity, fixture.autoCompletes) = (capacity, true)
    fixture.runPendingJobs()
    for _ in 0..<10 { fixture.advanceTime(.milliseconds(300)) }
  }

  @Test func adoptionIsRetriedIfTheDirectoryCannotGrow() throws {
    let (info, file) = try makeSegment(1...5, previousTerm: 0)
    fixture.disk.willMutate = { [unowned disk = fixture.disk] _ in
      // The segment that follows the received one gets its name first.
      guard disk.faults.isEmpty,
        try! disk.list().contains(where: { SegmentName($0.name)?.firstIndex == 6 })
      else { return }
      disk.faults = [.fail(call: disk.mutationCount + 1, errno: 28)]
    }
    send(info, file)
    retryWrites(capacity: nil)
    #expect(fixture.didReportDiskFull && fixture.halt == nil && fixture.node.applied == 5)
    try expectIntact(through: 5)
  }

  @Test func waitingSegmentIsAppliedBeforeEntriesThatDoNotFit() throws {
    let (info, file) = try makeSegment(1...5, previousTerm: 0)
    fixture.autoCompletes = false
    send(info, file)
    for _ in 0..<3 { fixture.runPendingJobs() }
    retryWrites(capacity: 0)
    try append([6 << 20], after: info.last, term: 2, commit: 6)
    try #require(fixture.node.applied == 0 && fixture.node.lastPosition.index == 6)
    retryWrites(capacity: 5 << 20)
    #expect(fixture.node.applied == 5)
  }

  @Test func replacedEntriesDoNotDelayThoseThatFit() throws {
    fixture.step(.deadline)
    fixture.disk.capacity = 5 << 20
    try append([1, 1, 6 << 20], term: 1)
    try append([1, 6 << 20], term: 2, commit: 2)
    retryWrites(capacity: 5 << 20)
    #expect(fixture.node.lastPosition.index == 2 && fixture.node.applied == 1)
  }

  /// The first leader's entries return in a segment (Raft paper, figure 8).
  @Test(arguments: [2, 5]) func segmentReplacesEntriesOfAFailedTruncation(count: Int) throws {
    let (info, file) = try makeSegment(1...5, previousTerm: 0)
    try append(Array(repeating: 1, count: count), term: 1)
    fixture.autoCompletes = false
    try append([1], term: 2)
    // Save the term, so that the truncation is next.
    fixture.runPendingJobs()
    fixture.holdsLogJobs = true
    send(info, file, term: 3)
    for _ in 0..<10 { fixture.runPendingJobs() }
    fixture.holdsLogJobs = false
    fixture.disk.faults = [.fail(call: fixture.disk.mutationCount + 1, errno: 28)]
    retryWrites(capacity: 0)
    try #require(fixture.didReportDiskFull && fixture.node.lastPosition == info.last)
    retryWrites(capacity: nil)
    #expect(fixture.node.applied == 5)
    #expect(try !fixture.disk.list().contains { $0.name.hasSuffix(".tmp") })
    try fixture.reopen()
    #expect(fixture.node.lastPosition == info.last)
  }

  /// The disk fills up after the file is received but before the log has adopted it.
  @Test func adoptionIsRetriedAfterDiskFull() throws {
    let (info, file) = try makeSegment(1...5, previousTerm: 0)
    fixture.autoCompletes = false
    send(info, file)
    for _ in 0..<3 { fixture.runPendingJobs() }
    fixture.disk.capacity = 0
    for _ in 0..<5 { fixture.runPendingJobs() }
    try #require(fixture.didReportDiskFull && fixture.node.applied == 0)
    // A different segment with the same first index must not replace the pending segment.
    let other = try makeSegment(1...7, previousTerm: 0, sequence: 8)
    send(other.info, other.file)
    guard case .appendReply(let reply) = lastSent else { throw CancellationError() }
    #expect(reply.result == .matched(0) && reply.epoch == epoch && reply.space?.isFull == true)
    fixture.disk.capacity = nil
    for _ in 0..<40 where fixture.node.applied < 5 {
      fixture.advanceTime(.milliseconds(300))
      fixture.runPendingJobs()
    }
    #expect(fixture.node.applied == 5)
    #expect(try name(of: file) != nil)
  }
}
