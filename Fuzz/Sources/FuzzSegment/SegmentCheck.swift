import FuzzSupport
import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO

/// Checks an arbitrary segment file, first in isolation and then as part of a log directory.
struct SegmentCheck {
  private let bytes: Bytes
  private let role: SegmentRole
  private let header: SegmentHeader
  /// The result of scanning the file without a manifest.
  private let scan: SegmentScan
  private let footer: SegmentFooter?

  /// Returns `nil` if `input` is empty.
  init?(_ input: [UInt8]) {
    guard let last = input.last else { return nil }
    let content = Array(input.dropLast())
    let role = SegmentRole(byte: last)
    let bytes = Bytes(content)
    let decoded = try? SegmentHeader(decoding: bytes.span)
    let header = decoded ?? SegmentSeeds.fallbackHeader
    self.bytes = bytes
    self.header = header
    self.role = role
    let capacity = content.count + (role.isShort ? Layout.page : 0)
    do {
      let disk = SampleDirectory.disk([SampleFile(name: "segment", bytes: bytes)])
      let file = try disk.open("segment", .read)
      scan = try SegmentScan.scan(file, header: header, capacity: capacity)
    } catch {
      fail("scanning failed: \(error)")
    }
    footer = Self.decodedFooter(bytes, header)
  }

  func run() {
    checkScan()
    checkFooter()
    checkDirectory()
  }

  // MARK: In isolation

  /// Checks that the valid prefix has contiguous indices and non-decreasing terms.
  private func checkScan() {
    let end = scan.end
    expect(end.offset % Layout.page == 0, "valid prefix does not end on a page boundary")
    expect(
      scan.durableOrdinal <= scan.highestDurableOrdinal,
      "durable ordinal of the valid prefix exceeds that of the file")
    expect(
      scan.durableOrdinal < max(end.ordinal, 1),
      "durable ordinal is not before the last valid frame")
    var next = header.firstIndex
    for batch in scan.batches {
      expect(batch.firstIndex == next && batch.lastIndex >= next, "gap at entry \(next)")
      next = batch.lastIndex + 1
    }
    expect(next == end.index + 1, "scan ends at \(end.index), but batches end at \(next - 1)")
    var previous = TermRun(firstIndex: header.firstIndex - 1, term: header.previousTerm)
    for (i, run) in scan.termRuns.enumerated() {
      expect(run.firstIndex > previous.firstIndex, "term runs are out of order")
      expect(
        run.term > previous.term || (i == 0 && run.term == previous.term),
        "term does not increase between runs")
      previous = run
    }
    expect(end.term == previous.term, "last term does not match the last term run")
    for ordinal in 0...min(end.ordinal, 16) {
      let earlier = scan.end(at: ordinal)
      expect(
        earlier.ordinal == ordinal && earlier.offset <= end.offset,
        "frame boundary has the wrong ordinal or offset")
      expect(earlier.index <= end.index, "frame boundary is past the last index")
    }
  }

  private static func decodedFooter(_ bytes: Bytes, _ header: SegmentHeader) -> SegmentFooter? {
    guard let offset = try? SegmentFooter.offset(trailer: bytes.span), offset < bytes.count else {
      return nil
    }
    let rest = bytes[offset..<bytes.count]
    _ = try? SegmentFooter(decoding: rest.span, header: header, batchIndex: false)
    return try? SegmentFooter(decoding: rest.span, header: header)
  }

  /// Checks that the footer round-trips, if the file has a valid footer.
  private func checkFooter() {
    guard let footer else { return }
    let bytes = footer.encoded(header: header)
    let decoded = try? SegmentFooter(decoding: bytes.span, header: header)
    expect(decoded == footer, "footer does not round-trip")
    let offset = try? SegmentFooter.offset(trailer: bytes.span)
    expect(offset == footer.offset, "trailer does not point to the footer")
  }

  // MARK: In a directory

  /// Decodes the entries of the valid prefix independently of `LogView`, skipping corrupt batches.
  private func validPrefixEntries() -> [Entry] {
    var entries: [Entry] = []
    for location in scan.batches {
      let rest = bytes[min(location.offset, bytes.count)..<bytes.count]
      guard let frame = try? Frame(decoding: rest.span, seed: header.seed) else {
        fail("scan accepted an invalid frame at offset \(location.offset)")
      }
      guard rest.count >= Layout.frameHeader + frame.bodyBytes,
        let batch = try? Batch(rest[Layout.frameHeader..<Layout.frameHeader + frame.bodyBytes])
      else { fail("scan accepted an invalid batch at offset \(location.offset)") }
      let range = location.firstIndex...location.lastIndex
      if let decoded = try? batch.entries(in: range) { entries += decoded }
    }
    return entries
  }

  private func checkDirectory() {
    let expected = validPrefixEntries()
    let disk = SampleDirectory.disk(makeDirectory())
    disk.expectReadersAgree(isForged: true)
    let contents = DirectoryContents(disk)
    if contents.diagnosis.blockingFindings.isEmpty {
      expect(contents.entries == expected, "entries in the view differ from the valid prefix")
    }
    let running: RunningLog
    do {
      running = try RunningLog(opening: disk, options: .tiny, seed: 1)
    } catch {
      expect(error.code != .storage, "recovery failed with an I/O error: \(error)")
      return
    }
    let after = DirectoryContents(disk, depth: .recovery)
    if let finding = after.diagnosis.blockingFindings.first { fail("after recovery: \(finding)") }
    // Skip the comparison if the footer's batch index disagrees with the scan. Recovery trusts any
    // footer with valid checksums. The fuzzer can forge such a footer, but bit rot cannot.
    let hasForgedFooter =
      role.state == .sealed && footer.map { $0.batches != scan.batches } ?? false
    expect(
      hasForgedFooter || after.entries == expected, "recovered entries differ from the valid prefix"
    )
    checkAppend(running, disk, after.entries)
  }

  private func checkAppend(_ running: RunningLog, _ disk: SimulatedDisk, _ entries: [Entry]) {
    let payload = Bytes("an entry appended after a recovery")
    let entry: Entry
    do {
      let (term, time) = (running.engine.lastTerm, running.engine.time)
      let index = try running.engine.append(payload.span, term: term).index
      entry = Entry(index: index, term: term, time: time, payload: payload)
    } catch {
      expect(error.code == .outOfRange, "recovered log rejected an append: \(error)")
      return
    }
    running.pump()
    running.close()
    let after = DirectoryContents(disk, depth: .recovery)
    expect(after.entries == entries + [entry], "unexpected entries after an append")
  }

  /// Builds a log directory whose manifest describes the segment according to `role`.
  private func makeDirectory() -> [SampleFile] {
    let record = role.record(scan, footer: footer)
    var files = [SampleFile(name: record.fileName, bytes: bytes)]
    var state = ManifestState(group: header.group, incarnation: UID(high: 3, low: 4))
    state.firstIndex = header.firstIndex
    state.previousTerm = header.previousTerm
    state.boots = [Boot(counter: 1, random: 5)]
    state.segments = [record]
    if let end = record.end {
      let next = SegmentHeader(
        purpose: .roll, group: header.group, uid: UID(high: 6, low: 7), salt: 8,
        sequence: header.sequence &+ 1, firstIndex: end.index + 1, previousTerm: end.term)
      let active = SegmentRecord(header: next, capacity: EngineOptions.segmentBytesMin)
      state.segments.append(active)
      files.append(SampleFile(name: active.fileName, bytes: Self.emptySegment(next)))
    }
    state.isClosed = role.state == .closed
    // Recovery reports corruption if a frame refers to an edit that the manifest lacks, so give the
    // manifest the highest edit number found in the frames. If that number is too large to occur in
    // a real log, use 1 instead.
    let editNumber = scan.manifestEdit < 1 << 62 ? max(scan.manifestEdit, 1) : 1
    let manifest = ManifestImage(state: state, number: editNumber, preallocation: 0)
    files += ManifestHeader.names.map { SampleFile(name: $0, bytes: manifest.bytes) }
    let vote = VoteFile(
      generation: 1, state: HardState(term: 1), incarnation: state.incarnation,
      group: state.group)
    files += VoteFile.names.map { SampleFile(name: $0, bytes: vote.encoded()) }
    return files
  }

  private static func emptySegment(_ header: SegmentHeader) -> Bytes {
    var writer = ByteWriter(capacity: EngineOptions.segmentBytesMin)
    let encodedHeader = header.encoded()
    writer.bytes(encodedHeader.span)
    writer.fill(0, count: EngineOptions.segmentBytesMin - writer.count)
    return writer.finish()
  }
}
