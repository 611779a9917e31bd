import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

extension Bytes {
  /// Returns a byte pattern that varies with `seed`. No byte is zero, so no sector looks unwritten.
  static func filler(_ count: Int, _ seed: Int = 0) -> Bytes {
    Bytes((0..<count).map { UInt8(truncatingIfNeeded: ($0 &* 37) ^ (seed &* 101)) | 1 })
  }

  static func zeros(_ count: Int) -> Bytes { Bytes([UInt8](repeating: 0, count: count)) }
}

extension SimulatedDisk {
  func write(_ bytes: Bytes, to name: String, at offset: Int) throws {
    try open(name, .update).write(bytes, at: offset)
  }

  func bytes(of name: String) throws -> Bytes {
    let file = try open(name, .read)
    return try file.read(try file.size(), at: 0)
  }

  func flipBit(_ name: String, at offset: Int, bit: Int = 0) throws {
    let byte = try open(name, .read).read(1, at: offset).array[0]
    try write([byte ^ 1 << UInt8(bit)], to: name, at: offset)
  }

  /// Creates a file with the given contents.
  func createFile(_ name: String, _ bytes: Bytes) throws {
    try open(name, .create).write(bytes, at: 0)
  }

  /// Returns the contents of every file by name, so that a test can detect modifications.
  func contents() throws -> [String: Bytes] {
    var contents: [String: Bytes] = [:]
    for file in try list() { contents[file.name] = try bytes(of: file.name) }
    return contents
  }
}

// MARK: Segment fixture

/// A frame and its location in a segment file.
struct WrittenFrame {
  let frame: Frame
  let offset: Int
  /// The encoded frame, body and padding.
  let bytes: Bytes

  var end: Int { offset + bytes.count }
  var range: Range<Int> { offset..<end }
  /// The file offset at which the padding begins.
  var bodyEnd: Int { offset + Layout.frameHeader + frame.bodyBytes }
}

/// Builds a segment file frame by frame and injects damage into it.
///
/// The fixture bypasses the engine, so a test controls exactly which bytes recovery sees. In the
/// append methods, `durable` is the highest ordinal that the new frame records as synced.
struct SegmentFixture {
  static let group = UID(high: 0x6E0, low: 0x6E0)

  let disk: SimulatedDisk
  let header: SegmentHeader
  let capacity: Int
  private(set) var frames: [WrittenFrame] = []
  /// The file offset of the next frame.
  private(set) var end = Layout.segmentHeader
  private(set) var lastIndex: LogIndex
  private(set) var lastTerm: Term
  private var checksum: UInt32

  var name: String { header.fileName }
  var ordinal: UInt32 { frames.last?.frame.ordinal ?? 0 }

  /// Creates an empty segment. If `exists` is true, uses an existing file that contains only the
  /// header.
  init(
    on disk: SimulatedDisk = SimulatedDisk(), header: SegmentHeader = Self.header(),
    capacity: Int = 64 << 10, exists: Bool = false
  ) throws {
    self.disk = disk
    self.header = header
    self.capacity = capacity
    lastIndex = header.previousIndex
    lastTerm = header.previousTerm
    checksum = header.checksum
    guard !exists else { return }
    let file = try disk.open(header.fileName, .create)
    try file.extendWithZeros(to: capacity)
    try file.write(header.encoded(), at: 0)
  }

  static func header(
    firstIndex: LogIndex = 1, previousTerm: Term = 0, salt: UInt64 = 0x5A17, sequence: UInt64 = 1,
    purpose: SegmentPurpose = .roll, group: UID = Self.group
  ) -> SegmentHeader {
    SegmentHeader(
      purpose: purpose, group: group, uid: UID(high: sequence, low: salt), salt: salt,
      sequence: sequence, firstIndex: firstIndex, previousTerm: previousTerm)
  }

  /// Appends a batch. Omitted arguments default to values that continue the segment correctly.
  @discardableResult
  mutating func appendBatch(
    _ payloads: [Bytes], term: Term? = nil, firstIndex: LogIndex? = nil, durable: UInt32 = 0,
    skip: Int = 0, truncateAfter: LogIndex? = nil, ordinal: UInt32? = nil, previous: UInt32? = nil,
    group: UID? = nil, manifestEdit: UInt64 = 1
  ) throws -> WrittenFrame {
    let first = firstIndex ?? (truncateAfter ?? lastIndex) + 1 - LogIndex(skip)
    let term = term ?? lastTerm
    var builder = BatchBuilder(group: group ?? header.group, firstIndex: first)
    for payload in payloads { builder.append(payload.span, kind: .data, term: term) }
    let frame = Frame(
      kind: .batch, ordinal: ordinal ?? self.ordinal + 1, durableOrdinal: durable,
      manifestEdit: manifestEdit, previousChecksum: previous ?? checksum, skip: skip,
      truncateAfter: truncateAfter)
    let written = builder.finish(.none).framed(frame, seed: header.seed)
    lastIndex = first + LogIndex(payloads.count) - 1
    lastTerm = term
    return try appendEncoded(written.frame, written.bytes)
  }

  /// Appends a batch with one entry whose payload size is `bytes`.
  @discardableResult
  mutating func appendEntry(_ bytes: Int = 100, durable: UInt32 = 0) throws -> WrittenFrame {
    try appendBatch([.filler(bytes, Int(lastIndex) + 1)], durable: durable)
  }

  /// Appends a frame that has no body.
  @discardableResult
  mutating func appendControlFrame(
    _ kind: FrameKind, durable: UInt32 = 0, truncateAfter: LogIndex? = nil
  ) throws -> WrittenFrame {
    let frame = Frame(
      kind: kind, ordinal: ordinal + 1, durableOrdinal: durable, manifestEdit: 1,
      previousChecksum: checksum, truncateAfter: truncateAfter)
    let written = frame.encoded(seed: header.seed)
    if let truncateAfter { lastIndex = truncateAfter }
    return try appendEncoded(written.frame, written.bytes)
  }

  /// Appends a sync marker, which proves all earlier frames durable.
  @discardableResult
  mutating func appendMarker() throws -> WrittenFrame {
    try appendControlFrame(.marker, durable: ordinal)
  }

  /// Appends a frame that is already encoded.
  @discardableResult
  mutating func appendEncoded(_ frame: Frame, _ bytes: Bytes) throws -> WrittenFrame {
    let written = WrittenFrame(frame: frame, offset: end, bytes: bytes)
    try disk.write(bytes, to: name, at: end)
    frames.append(written)
    end = written.end
    checksum = frame.checksum
    return written
  }

  // MARK: Fault injection

  func zero(_ range: Range<Int>) throws {
    try disk.write(.zeros(range.count), to: name, at: range.lowerBound)
  }

  func zeroSector(_ sector: Int, of written: WrittenFrame) throws {
    let start = written.offset + sector * Layout.sector
    try zero(start..<start + Layout.sector)
  }

  /// Restores the original bytes of a frame.
  func restore(_ written: WrittenFrame) throws {
    try disk.write(written.bytes, to: name, at: written.offset)
  }

  func flipBit(at offset: Int, bit: Int = 0) throws { try disk.flipBit(name, at: offset, bit: bit) }

  func truncateFile(to size: Int) throws { try disk.open(name, .update).truncate(to: size) }

  // MARK: Reading

  /// Scans the segment with its known capacity, so that a truncated file is detected.
  func scan(limit: Int? = nil) throws -> SegmentScan {
    try SegmentScan.scan(
      try disk.open(name, .read), header: header, limit: limit, capacity: capacity)
  }

  /// Reads the entries at `locations` from the file.
  func entries(at locations: [BatchLocation]) throws -> [Entry] {
    var reader = try FrameReader(
      try disk.open(name, .read), header: header, path: name, windowBytes: 1 << 16)
    return try locations.flatMap { try reader.entries(at: $0, in: $0.firstIndex...$0.lastIndex) }
  }
}

extension SegmentBreak {
  /// Returns the verdict for this break. By default, the break is above the durable ordinal of
  /// the active segment.
  func verdict(
    _ shutdown: BreakFacts.Shutdown = .unclean, durableOrdinal: BreakFacts.OrdinalPosition = .above,
    segment: BreakFacts.SegmentState = .active
  ) -> Verdict {
    Verdict.decide(
      .segmentBreak(
        BreakFacts(
          shape: shape, later: later, durableOrdinal: durableOrdinal, segment: segment,
          shutdown: shutdown)))
  }
}

// MARK: Log fixture

/// Builds a log directory with manifests, vote files and segments, without using the engine.
struct LogFixture {
  static let options = RecoveryOptions(
    group: SegmentFixture.group, segmentBytes: 64 << 10, fullCopyBytesMax: 32 << 10,
    manifestPreallocationBytes: 8 << 10)

  let disk: SimulatedDisk
  private(set) var state: ManifestState
  private(set) var position: ManifestPosition
  /// The active segment.
  var segment: SegmentFixture
  private var generator = SeededGenerator(seed: 99)

  /// Creates a log by running recovery on an empty directory.
  init() throws {
    disk = SimulatedDisk()
    let opened = try Self.open(disk, seed: 1).opened
    state = opened.manifest
    position = opened.manifestPosition
    segment = try SegmentFixture(
      on: disk, header: opened.active.record.header(group: opened.manifest.group),
      capacity: opened.active.record.capacity, exists: true)
  }

  /// Runs recovery on `disk` and returns the executed plan.
  @discardableResult
  static func open(_ disk: SimulatedDisk, seed: UInt64 = 7) throws -> RecoveryPlan {
    var generator = SeededGenerator(seed: seed)
    let plan = try RecoveryPlan.make(
      for: try diagnose(disk), in: disk, options: options, using: &generator)
    var executor = DiskExecutor(directory: disk)
    try executor.run(plan.steps)
    return plan
  }

  static func diagnose(
    _ disk: SimulatedDisk, depth: ScanDepth = .recovery, isLive: Bool = false
  ) throws -> Diagnosis {
    Diagnosis(try DirectoryEvidence.collect(disk, depth: depth, isLive: isLive))
  }

  func diagnose(_ depth: ScanDepth = .recovery) throws -> Diagnosis {
    try Self.diagnose(disk, depth: depth)
  }

  /// Returns all readable entries and the number of damage reports, without running recovery.
  func readAll() throws -> (entries: [Entry], damage: Int) {
    guard let view = LogView(try diagnose(), in: disk) else { return ([], 0) }
    var entries: [Entry] = []
    var damage = 0
    try view.replay(onDamage: { _ in damage += 1 }) { batch in
      entries += batch
      return true
    }
    return (entries, damage)
  }

  var indices: [LogIndex] { get throws { try readAll().entries.map(\.index) } }

  /// Appends an edit to the given manifest copies.
  mutating func appendEdit(
    _ changes: [ManifestChange], copies: [String] = ManifestHeader.names
  ) throws {
    for change in changes { try state.apply(change) }
    let edit = ManifestEdit(number: position.number + 1, changes: changes)
      .encoded(previousChecksum: position.checksum)
    for name in copies { try disk.write(edit.bytes, to: name, at: position.end) }
    position.number += 1
    position.checksum = edit.checksum
    position.end += edit.bytes.count
  }

  /// Replaces both manifest copies with a single edit that describes `state`. `number` defaults to
  /// the next edit number.
  mutating func rewriteManifests(_ state: ManifestState, number: UInt64? = nil) throws {
    self.state = state
    let number = number ?? position.number + 1
    let image = ManifestImage(state: state, number: number, preallocation: 8 << 10)
    for name in ManifestHeader.names {
      try disk.remove(name)
      try disk.createFile(name, image.bytes)
    }
    position = ManifestPosition(
      number: number, checksum: image.checksum, end: image.end, fileBytes: image.bytes.count)
  }

  /// Records a clean close, which proves all frames durable.
  mutating func close() throws {
    try appendEdit([.closed(segment.header.uid, ordinal: segment.ordinal)])
  }

  /// Creates the successor of the active segment without adding it to the manifest.
  mutating func makeNextSegment() throws -> SegmentFixture {
    let header = SegmentHeader(
      purpose: .roll, group: state.group, uid: UID(using: &generator), salt: generator.next(),
      sequence: segment.header.sequence + 1, firstIndex: segment.lastIndex + 1,
      previousTerm: segment.lastTerm)
    return try SegmentFixture(on: disk, header: header)
  }

  /// Ends the active segment and starts a new segment.
  ///
  /// - Returns: The segment that ended.
  @discardableResult
  mutating func roll(isSealed: Bool) throws -> SegmentFixture {
    let ended = segment
    let (scan, epochs) = (try ended.scan(), try diagnose().evidence.epochs)
    let next = try makeNextSegment()
    try appendEdit(
      [
        .ended(ended.header.uid, scan.end(at: scan.end.ordinal), hasDiscardedTail: false),
        .added(SegmentRecord(header: next.header, capacity: next.capacity)),
      ] + (epochs == state.epochs ? [] : [.epochs(epochs)]))
    segment = next
    guard isSealed else { return ended }
    let footer = scan.footer.encoded(header: ended.header)
    let size = scan.end.offset + footer.count
    try disk.write(footer, to: ended.name, at: scan.end.offset)
    try ended.truncateFile(to: size)
    try appendEdit([.sealed(ended.header.uid, SegmentSeal(size: size, digest: scan.digest))])
    return ended
  }

  /// Expects recovery to fail with `code` without modifying any file.
  func expectOpenFails(
    _ code: LogError.Code, sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    let before = try disk.contents()
    #expect(!before.isEmpty, sourceLocation: sourceLocation)
    do {
      try Self.open(disk)
      Issue.record("expected the log to refuse to open", sourceLocation: sourceLocation)
    } catch let error as LogError {
      #expect(error.code == code, sourceLocation: sourceLocation)
    }
    #expect(try disk.contents() == before, sourceLocation: sourceLocation)
  }
}
