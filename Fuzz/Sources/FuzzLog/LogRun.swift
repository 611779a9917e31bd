import FuzzSupport
import LogBuffers
import LogFormat
import LogRecovery
import LogStorage
import RaftSimulation
import SimulatedIO

/// Runs a `LogProgram` on a `LogEngine` and on the `ArrayLog` model, and compares the results.
final class LogRun {
  private let disk = SimulatedDisk()
  private let options: EngineOptions
  private var running: RunningLog
  private var random: SplitMix64
  /// The states that recovery may produce if the process is killed now.
  ///
  /// The first element is the state after the last request that the engine has written. Each
  /// further element is the state after one more pending request.
  private var states = [LogState()]
  private var payloadNumber: UInt64 = 0

  init(_ program: LogProgram) {
    options = program.options
    var random = SplitMix64(seed: program.seed)
    running = Self.open(disk, options, random.next())
    self.random = random
  }

  func run(_ program: LogProgram) {
    for operation in program.operations { perform(operation) }
    close()
  }

  private static func open(
    _ disk: SimulatedDisk, _ options: EngineOptions, _ seed: UInt64
  ) -> RunningLog {
    do {
      return try RunningLog(opening: disk, options: options, seed: seed)
    } catch {
      fail("failed to open the log: \(error)")
    }
  }

  private func perform(_ operation: LogProgram.Operation) {
    switch operation.kind {
    case .append: append(bytes: operation.a * operation.a / 8, operation.b, raisesTerm: false)
    case .appendInNewTerm: append(bytes: operation.a, operation.b, raisesTerm: true)
    case .appendBurst:
      for i in 0...operation.a % 8 { append(bytes: 10 * i, operation.b, raisesTerm: false) }
    case .truncate: truncate(operation.a)
    case .compact: compact(operation.a)
    case .hardState: saveHardState(operation.a, operation.b)
    case .idle: running.now += .milliseconds(50)
    case .sync: request(latestState) { (engine) throws(LogError) in try engine.sync() }
    case .kill: return kill(after: operation.a % 8)
    case .close: return close()
    case .invalidRequest: submitInvalidRequest(operation.a)
    case .read:
      pump(.untilIdle)
      expectSame(DirectoryContents(disk, isLive: true), as: [states[0]], "while open")
    }
    pump(operation.pump)
  }

  // MARK: Requests

  private var latestState: LogState { states[states.count - 1] }

  /// Submits a valid request to the engine and records `next` as the state that it must produce.
  private func request(
    _ next: LogState, _ submit: (inout LogEngine) throws(LogError) -> Ticket
  ) {
    do {
      var next = next
      next.ticket = try submit(&running.engine)
      states.append(next)
    } catch {
      fail("valid request was rejected: \(error)")
    }
  }

  private func payload(_ count: Int, isUniform: Bool) -> Bytes {
    payloadNumber += 1
    var writer = ByteWriter(capacity: count)
    // The counter makes every payload of at least 8 bytes unique.
    writer.u64(payloadNumber)
    while writer.count < count {
      writer.u8(isUniform ? 0x61 : UInt8(truncatingIfNeeded: random.next()))
    }
    writer.truncate(to: min(writer.count, count))
    return writer.finish()
  }

  private func append(bytes: Int, _ operand: Int, raisesTerm: Bool) {
    let payload = payload(min(bytes, options.entryBytesMax), isUniform: operand & 1 == 0)
    // A batch's entry table stores each term as a delta. Operand 255 raises the term by 2^24 to
    // test an increase that is too large for that field.
    let termIncrease: Term = !raisesTerm ? 0 : operand == 255 ? 1 << 24 : Term(operand % 4)
    let term = latestState.log.lastTerm + termIncrease
    let kind = EntryKind(rawValue: UInt8(truncatingIfNeeded: operand >> 1))
    var next = latestState
    let index = next.log.lastIndex + 1
    next.log.entries.append(Entry(index: index, term: term, kind: kind, payload: payload))
    request(next) { (engine) throws(LogError) in
      let appended = try engine.append(payload.span, kind: kind, term: term)
      expect(appended.index == index, "append returned index \(appended.index), expected \(index)")
      return appended.ticket
    }
  }

  private func truncate(_ operand: Int) {
    var next = latestState
    let index = next.log.lastIndex - LogIndex(operand % (next.log.entries.count + 1))
    next.log.truncate(after: index)
    request(next) { (engine) throws(LogError) in try engine.truncate(after: index) }
  }

  private func compact(_ operand: Int) {
    var next = latestState
    let highest = min(running.engine.durableIndex, next.log.lastIndex)
    guard highest >= next.log.firstIndex else { return }
    let index = highest - LogIndex(operand) % (highest - next.log.firstIndex + 1)
    next.log.compact(through: index)
    request(next) { (engine) throws(LogError) in try engine.compact(through: index) }
  }

  private func saveHardState(_ a: Int, _ b: Int) {
    var next = latestState
    next.hardState.term += Term(a % 3)
    next.hardState.vote = b & 1 == 0 ? nil : NodeID(b)
    let hardState = next.hardState
    request(next) { (engine) throws(LogError) in try engine.save(hardState) }
  }

  /// Submits an invalid request, which the engine must reject without changing its state.
  private func submitInvalidRequest(_ operand: Int) {
    let log = latestState.log
    switch operand % 6 {
    case 0:
      let payload = payload(options.entryBytesMax + 1, isUniform: true)
      expectRejection(.entryTooLarge) { (engine) throws(LogError) in
        _ = try engine.append(payload.span, term: log.lastTerm)
      }
    case 1 where log.lastTerm > 0:
      expectRejection(.termRegressed) { (engine) throws(LogError) in
        _ = try engine.append(Bytes().span, term: log.lastTerm - 1)
      }
    case 2:
      expectRejection(.outOfRange) { (engine) throws(LogError) in
        _ = try engine.truncate(after: log.lastIndex + 1)
      }
    case 3 where log.firstIndex > 1:
      expectRejection(.trimmed) { (engine) throws(LogError) in
        _ = try engine.truncate(after: log.firstIndex - 2)
      }
    case 4:
      expectRejection(.outOfRange) { (engine) throws(LogError) in
        _ = try engine.compact(through: log.lastIndex + 1)
      }
    case 5 where latestState.hardState.term > 0:
      let term = latestState.hardState.term - 1
      expectRejection(.termRegressed) { (engine) throws(LogError) in
        _ = try engine.save(HardState(term: term))
      }
    default: break
    }
  }

  private func expectRejection(
    _ code: LogError.Code, _ submit: (inout LogEngine) throws(LogError) -> Void
  ) {
    do {
      try submit(&running.engine)
    } catch {
      expect(error.code == code, "expected error \(code), got \(error.code): \(error)")
      return
    }
    fail("invalid request was accepted, expected error \(code)")
  }

  // MARK: Disk I/O

  private func pump(_ pump: LogProgram.Pump) {
    let isIdle: Bool
    switch pump {
    case .untilIdle: isIdle = running.pump()
    case .none: isIdle = false
    case .steps(let steps): isIdle = running.pump(steps: steps)
    }
    let written = running.engine.writtenTicket
    while states.count > 1, states[1].ticket <= written { states.removeFirst() }
    let log = latestState.log
    expect(running.engine.lastIndex == log.lastIndex, "last index differs from the model")
    expect(running.engine.lastTerm == log.lastTerm, "last term differs from the model")
    if isIdle { checkIdleState() }
  }

  /// Checks that an idle engine has completed every request and matches the model.
  private func checkIdleState() {
    expect(states.count == 1, "engine is idle but requests are still pending")
    let log = states[0].log
    let durable = running.engine.durableIndex
    expect(running.engine.firstIndex == log.firstIndex, "first index differs from the model")
    expect(running.engine.writtenIndex == log.lastIndex, "idle engine has unwritten entries")
    expect(running.engine.hardState == states[0].hardState, "hard state differs from the model")
    expect(durable <= log.lastIndex, "durable index exceeds the last index")
    if options.syncMode == .always { expect(durable == log.lastIndex, "entries are not durable") }
    for index in log.firstIndex - 1...log.lastIndex {
      expect(
        running.engine.terms.term(at: index) == log.term(at: index),
        "term of entry \(index) differs from the model")
    }
  }

  // MARK: Restarts

  private func close() {
    running.close()
    let end = latestState
    reopen(expecting: [end], "after closing")
    if let finding = running.plan.findings.first {
      fail("finding after a clean shutdown: \(finding)")
    }
  }

  /// Simulates a process kill after up to `steps` more disk steps. Unsynced writes survive.
  private func kill(after steps: Int) {
    pump(.steps(steps))
    reopen(expecting: states, "after a kill")
    for finding in running.plan.findings where finding.verdict.severity > .recoverable {
      fail("recovery reported a process kill as unrecoverable damage: \(finding)")
    }
  }

  private func reopen(expecting candidates: [LogState], _ context: String) {
    running = Self.open(disk, options, random.next())
    let contents = DirectoryContents(disk, depth: .recovery)
    var state = expectSame(contents, as: candidates, context)
    state.ticket = 0
    states = [state]
  }

  /// Returns the latest candidate that matches `contents` and the engine's hard state. Traps if
  /// none matches.
  @discardableResult
  private func expectSame(
    _ contents: DirectoryContents, as candidates: [LogState], _ context: String
  ) -> LogState {
    let log = ArrayLog(contents)
    let hardState = running.engine.hardState
    expect(contents.damageCount == 0, "\(context): damage on a healthy disk")
    guard let state = candidates.last(where: { $0.log == log && $0.hardState == hardState }) else {
      fail(
        "\(context): got entries \(log.firstIndex)-\(log.lastIndex), \(hardState); expected one of "
          + "\(candidates.map { "\($0.log.firstIndex)-\($0.log.lastIndex) with \($0.hardState)" })")
    }
    return state
  }
}
