import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SystemPackage
import TestSupport
import Testing

/// A random history of a standalone log on a small disk or quota. Sizes are a 16th of the defaults.
///
/// - Trims, truncations and recoveries never fail, and the cost of crashes does not add up.
/// - From every state, deleting entries at either end makes appends resume.
/// - The log has exactly the acknowledged entries, also after a replacement has failed.
private final class SpaceHistory {
  struct Violation: Error, CustomStringConvertible { let description: String }

  private static let step = 64 << 10

  private var random: SeededGenerator
  private let (limit, isQuota): (Int, Bool)
  private let noise: Bytes
  /// Some manifests are larger than the reserve, as they are with thousands of segments.
  private let manifestBytes: Int
  private var isEnlarged = false
  private var capacity: Int?
  private var disk = SimulatedDisk()
  private var fixture: EngineFixture!
  private var now = Duration.zero
  private var (firstIndex, payloads): (LogIndex, [Bytes]) = (1, [])
  private var trace: [String] = []

  init(seed: UInt64) throws {
    random = SeededGenerator(seed: seed)
    (limit, isQuota) = ((32 + random.below(33)) * Self.step, random.below(2) == 0)
    manifestBytes = seed % 10 == 3 ? 3 * Self.step : 2048
    noise = Bytes(random.bytes(4 * Self.step))
    isEnlarged = isQuota && random.below(2) == 0
    try open()
  }

  func run(inheritsLargeSegment: Bool = false) throws {
    do {
      if inheritsLargeSegment { try inheritLargeSegment(freeSteps: 1 + random.below(24)) }
      for _ in 0..<40 { try act() }
      try checkProgress()
      try isQuota ? fillBetweenCrashes() : crashWhenFull()
    } catch {
      let files = try disk.list().map { "\($0.name) \($0.size)" }
      throw Violation(description: "\(error); limit \(limit), quota \(isQuota); \(trace); \(files)")
    }
  }

  private func act() throws {
    switch random.below(12) {
    case 0, 1: try append(batches: 1 + random.below(20))
    case 2, 3: try append(batches: 300)
    case 4: try delete(random.below(payloads.count + 1) >> random.below(8), atStart: true)
    case 5: try delete(random.below(payloads.count + 1) >> random.below(8), atStart: false)
    case 6:
      for _ in 0...random.below(8) {
        try append(batches: 1)
        try crash()
      }
    case 7: try reopen(isEnlarged: isQuota && random.below(2) == 0)
    case 8: try corruptTrimmedEntry()
    case 9: try trimWhileOthersTakeTheSpace()
    case 10: idle()
    default: try checkProgress()
    }
  }

  private func crash() throws {
    trace.append("crash")
    disk = random.below(2) == 0 ? disk.afterPowerLoss() : disk.afterProcessCrash()
    try open()
  }

  private func fillBetweenCrashes() throws {
    // The log may still have a segment from the larger quota.
    let bytesMax = max(limit, disk.usedBytes) + 4 * Self.step
    for _ in 0..<20 {
      try append(batches: 100)
      try crash()
    }
    idle()
    if disk.usedBytes > bytesMax { throw Violation(description: "crashes raise the quota") }
    try checkProgress()
  }

  /// Crashes after the last append that fits, and after each of the truncations that follow.
  private func crashWhenFull() throws {
    let entry = noise[0..<Self.step * (1 + random.below(6)) / 2]
    trace.append("fill with \(entry.count)")
    var image = disk.afterProcessCrash()
    while (try? wait(for: fixture.engine.append([entry]).ticket)) != nil {
      payloads.append(entry)
      image = disk.afterProcessCrash()
    }
    disk = image
    for _ in 0..<3 {
      let used = disk.usedBytes
      disk = disk.afterProcessCrash()
      try open()
      // The next snapshot may need the free space.
      if disk.usedBytes > used + Self.step / 2 {
        throw Violation(description: "a crash takes space")
      }
      try delete(min(payloads.count, 1), atStart: false)
    }
    try checkProgress()
  }

  /// Reopens a small log whose active segment exceeds the quota, and has too little free space beside it.
  private func inheritLargeSegment(freeSteps: Int) throws {
    disk = SimulatedDisk()
    fixture = try EngineFixture(on: disk, seed: 1) {
      ($0.segmentBytes, $0.initialSegmentBytes) = (64 * Self.step, 64 * Self.step)
      ($0.reserveBytes, $0.manifestPreallocationBytes) = (2 * Self.step, manifestBytes)
    }
    payloads = (0..<3).map { noise[$0 * Self.step..<($0 + 1) * Self.step] }
    try wait(for: fixture.engine.append(payloads).ticket)
    while runJob() {}
    try wait(for: fixture.engine.close())
    (isEnlarged, capacity) = (false, disk.usedBytes + freeSteps * Self.step)
    try open()
  }

  func appendToLargeSegment() throws {
    try inheritLargeSegment(freeSteps: 20)
    guard try append(batches: 3) else { throw Violation(description: "appends do not resume") }
  }

  func replaceInLargeSegment() throws {
    try inheritLargeSegment(freeSteps: 1)
    try wait(for: fixture.engine.replace(after: 2, with: [noise]).ticket)
  }

  func crashDuringLargeReplacement() throws {
    try inheritLargeSegment(freeSteps: 1)
    try delete(1, atStart: true)
    _ = try fixture.engine.replace(after: 2, with: [noise])
    var images: [SimulatedDisk] = []
    while runJob() { images.append(disk.afterProcessCrash()) }
    for image in images {
      disk = image
      try open()
    }
  }

  private func open() throws {
    disk.capacity = capacity ?? (isQuota ? nil : limit)
    fixture = try EngineFixture(on: disk, seed: random.next() / 2) {
      ($0.segmentBytes, $0.initialSegmentBytes) = (64 * Self.step, Self.step)
      ($0.reserveBytes, $0.paddingBytesMax) = (2 * Self.step, 4 * Self.step)
      ($0.batchBytesMax, $0.manifestPreallocationBytes) = (Self.step, manifestBytes)
      $0.bytesMax = isQuota && !isEnlarged ? limit : nil
    }
    fixture.engine.limitSegments(freeBytes: disk.freeBytes)
    fixture.engine.checkActiveSegment(freeBytes: disk.freeBytes, snapshot: nil)
    let wasteful = try fixture.engine.manifest.segments.count {
      try $0.hasDiscardedTail && disk.open($0.fileName, .read).size() > $0.end!.offset
    }
    if wasteful > 1 { throw Violation(description: "\(wasteful) discarded tails take space") }
  }

  private func reopen(isEnlarged: Bool) throws {
    trace.append("reopen \(isEnlarged)")
    try wait(for: fixture.engine.close())
    self.isEnlarged = isEnlarged
    try open()
    try replaceLastEntry()
  }

  /// Replaces the last entry, if the conditions for a single write hold.
  private func replaceLastEntry() throws {
    let (active, last) = (fixture.engine.manifest.active!, fixture.engine.lastIndex)
    let free = active.capacity - fixture.engine.density(of: active).fileBytes
    guard last >= max(active.firstIndex, firstIndex), free >= 6 * Layout.page else { return }
    trace.append("replace")
    let ticket = try fixture.engine.replace(after: last - 1, with: [noise[0..<10]]).ticket
    repeat {
      if fixture.engine.writtenIndex != last { throw Violation(description: "half a replacement") }
    } while fixture.engine.durableTicket < ticket && runJob()
    do {
      try wait(for: ticket)
      payloads[payloads.count - 1] = noise[0..<10]
    } catch let error as LogError where [.diskFull, .quotaExceeded].contains(error.code) {}
  }

  /// Runs a job of either lane, and returns whether there was one.
  private func runJob() -> Bool {
    for lane in Lane.allCases.shuffled(using: &random) + Lane.allCases {
      guard let job = fixture.engine.nextJob(lane, now: now) else { continue }
      let required = fixture.engine.requiredBytes(for: job, snapshot: nil)
      let error = StorageError(.allocate, path: "spare", errno: .noSpace)
      let failure =
        required > disk.freeBytes
        ? StepFailure(step: job.steps[0], error: error)
        : fixture.driver.execute(job.steps, on: lane)
      fixture.engine.completed(job.id, failure, now: now)
      return true
    }
    return false
  }

  private func wait(for ticket: Ticket) throws {
    while fixture.engine.durableTicket < ticket, runJob() {}
    if let failure = fixture.engine.drainFailures().first { throw failure.error }
    if fixture.engine.durableTicket < ticket { throw Violation(description: "a request hangs") }
  }

  private func idle() {
    trace.append("idle")
    for _ in 0..<3 {
      while runJob() {}
      now += .seconds(6)
    }
  }

  /// Appends batches of one shape, and returns whether they all fit.
  @discardableResult private func append(batches: Int) throws -> Bool {
    let bytes = [0, 100, 2100, 4100, 12_000, 33_000, 50_000][random.below(7)]
    let count = random.below(2) == 0 ? 1 : 1 + random.below(min(51_000 / (bytes + 24), 30))
    trace.append("append \(batches) * \(count) * \(bytes)")
    for _ in 0..<batches where disk.usedBytes < 4 * limit {
      let start = random.below(3 * Self.step)
      let batch = (0..<count).map { noise[start + $0 * bytes..<start + ($0 + 1) * bytes] }
      do {
        try wait(for: fixture.engine.append(batch).ticket)
      } catch let error as LogError where [.diskFull, .quotaExceeded].contains(error.code) {
        return false
      }
      payloads += batch
    }
    return true
  }

  private func delete(_ count: Int, atStart: Bool) throws {
    trace.append("\(atStart ? "trim" : "truncate") \(count) of \(payloads.count)")
    if atStart {
      payloads.removeFirst(count)
      firstIndex += LogIndex(count)
      try wait(for: fixture.engine.compact(through: firstIndex - 1))
    } else {
      payloads.removeLast(count)
      try wait(for: fixture.engine.truncate(after: firstIndex - 1 + LogIndex(payloads.count)))
    }
  }

  private func corruptTrimmedEntry() throws {
    let segment = fixture.engine.manifest.segments[0]
    guard segment.seal != nil, segment.purpose == .roll, segment.firstIndex + 30 < firstIndex
    else { return }
    trace.append("corrupt \(segment.fileName)")
    let file = try disk.open(segment.fileName, .update)
    try file.write(noise[0..<100], at: Layout.segmentHeader + 50)
  }

  private func trimWhileOthersTakeTheSpace() throws {
    guard !isQuota, manifestBytes < Self.step, payloads.count > 150 else { return }
    idle()
    guard try disk.list().contains(where: { $0.name == "reserve" }) else { return }
    trace.append("others take the space")
    for _ in 0..<min(payloads.count, 400) {
      disk.capacity = disk.usedBytes
      try delete(1, atStart: true)
      trace.removeLast()
      while runJob() {}
    }
    disk.capacity = capacity ?? limit
    idle()
  }

  private func checkProgress() throws {
    if isEnlarged { try reopen(isEnlarged: false) }
    // An entry can take half as much again, and the margin is 14 steps.
    var room = limit - 14 * Self.step - manifestBytes / Self.step * 4 * Self.step
    let atStart = random.below(2) == 0
    let kept = (atStart ? payloads.reversed() : payloads).prefix {
      room -= ($0.count + 24) * 3 / 2
      return room >= 0
    }
    try delete(payloads.count - kept.count, atStart: atStart)
    if random.below(2) == 0 { try corruptTrimmedEntry() }
    idle()
    if !payloads.isEmpty, payloads.count % 3 == 0 {
      trace.append("large replacement")
      payloads[payloads.count - 1] = noise[0..<Self.step]
      let index = fixture.engine.lastIndex - 1
      try wait(for: fixture.engine.replace(after: index, with: [payloads.last!]).ticket)
    } else if try !append(batches: 3) {
      throw Violation(description: "appends do not resume")
    }
    var read: [Bytes] = []
    try LogView(try StableScan(disk, depth: .full))?.replay {
      read += $0.map(\.payload)
      return true
    }
    if read != payloads { throw Violation(description: "the entries differ") }
  }
}

@Suite struct SpaceHistoryTests {
  /// The later seeds need the reserve, need unusual repacks, or lose power after freeing a tail.
  @Test(arguments: Array(1...20) + [252, 728, 524, 944, 595, 674, 34, 379, 1806] as [UInt64])
  func fullLogIsNoDeadEnd(seed: UInt64) {
    #expect(throws: Never.self) { try SpaceHistory(seed: seed).run() }
  }

  @Test(arguments: 1...10 as ClosedRange<UInt64>) func historyFromALargerDisk(seed: UInt64) {
    #expect(throws: Never.self) { try SpaceHistory(seed: seed).run(inheritsLargeSegment: true) }
  }

  @Test(arguments: 4...9 as ClosedRange<UInt64>) func segmentFromALargerDiskIsNoDeadEnd(
    seed: UInt64
  ) {
    #expect(throws: Never.self) { try SpaceHistory(seed: seed).appendToLargeSegment() }
    #expect(throws: Never.self) { try SpaceHistory(seed: seed).replaceInLargeSegment() }
    #expect(throws: Never.self) { try SpaceHistory(seed: seed).crashDuringLargeReplacement() }
  }
}
