import LogFormat
import Logging
import RaftLogTesting
import RaftSimulation

/// A reading of the logical clock of `RuntimeOracle`.
typealias Moment = UInt64

/// Observes the elections and the client operations of a run, and records the first violation.
///
/// - The history is linearizable. A write with an unknown outcome takes effect at most once, and a
///   rejected write never does. The commands of one pipeline count as concurrent, so their order is
///   not checked.
/// - Each term has at most one leader.
final class RuntimeOracle: @unchecked Sendable {
  /// An operation on one register.
  struct Call {
    let key: Int
    let input: RegisterModel.Input
    fileprivate let begin: Moment
  }

  enum Outcome: Equatable {
    case completed(RegisterModel.Output)
    /// The node promised that the operation has no effect.
    case rejected
    case unknown
  }

  /// The maximum number of writes per key that are pending or have an unknown outcome. If another
  /// write would exceed the limit, the clients switch to a new key, because the running time of the
  /// linearizability checker is exponential in the number of such writes.
  private static let unresolvedWritesMax = 6
  /// The number of events at the same simulated time that counts as an endless loop.
  private static let eventsPerInstantMax = 100_000

  let world: SimulatedWorld
  /// The trace hash covers the times of the traced events and the values that clients observed.
  private(set) var result: RunResult<RuntimeAction>
  private(set) var leaders: [Term: NodeID] = [:]
  /// The time of each term's election, in nanoseconds.
  private(set) var electionTimes: [Term: UInt64] = [:]
  /// The nodes whose removal or replacement was requested.
  var departingNodes: Set<NodeID> = []
  /// The error of each node's wall clock in milliseconds, if the workload has set one.
  var clockErrors: [NodeID: Int] = [:]
  /// The errors that the log's time can inherit from any of the clocks, in milliseconds.
  var clockErrorRange: ClosedRange<Int> {
    min(clockErrors.values.min() ?? 0, 0)...max(clockErrors.values.max() ?? 0, 0)
  }
  /// Whether a minority of the clocks may be days behind. The log's time can then lag by an outage.
  var hasSlowMinority = false
  /// Whether an entry has had a time from the correct clocks. A new log whose first quorum includes
  /// a slow clock starts at that clock's time.
  var hasReachedCorrectTime = false
  /// The longest delay of a message so far, in milliseconds. A reading of a clock can be that late.
  var messageDelayMax = 0
  /// The last time at which a node installed a snapshot or ran out of space, in nanoseconds.
  private var lastPinOverride: UInt64?
  /// The oracle of the run, if this one observes only one of its groups.
  private var parent: (oracle: RuntimeOracle, group: String)?
  private let trace: ((String) -> Void)?
  private let actionLog: ((String) -> Void)?
  private var history: [LinearizabilityChecker<RegisterModel>.Operation] = []
  /// A logical clock that advances whenever an operation begins or ends. It orders these events
  /// even if they occur at the same simulated time.
  private var clock: Moment = 0
  private var activeKeys = [0, 1, 2]
  /// The number of writes that are pending or have an unknown outcome, indexed by key.
  private var unresolvedWrites: ArraySlice = [0, 0, 0]

  init(
    seed: UInt64, actions: [RuntimeAction], trace: ((String) -> Void)?,
    actionLog: ((String) -> Void)?
  ) {
    world = SimulatedWorld(seed: seed, eventsPerInstantMax: Self.eventsPerInstantMax)
    result = RunResult(actions: actions)
    self.trace = trace
    self.actionLog = actionLog
  }

  init(of group: String, firstKey: Int, in parent: RuntimeOracle) {
    (world, result, trace, actionLog) = (parent.world, RunResult(actions: []), nil, nil)
    self.parent = (parent, group)
    unresolvedWrites = Array(repeating: 0, count: firstKey + 3)[firstKey...]
    activeKeys = Array(keys)
  }

  /// All keys allocated so far, including those that the clients no longer use.
  private var keys: Range<Int> { unresolvedWrites.indices }
  var logger: Logger { Logger(label: "raftlog") { _ in Handler(oracle: self) } }
  private var timestamp: String { "\(world.now / 1000) us" }

  /// Whether a node may just have compacted pinned entries, so that a read of records may fail.
  var mayOverridePins: Bool { lastPinOverride.map { world.now < $0 + 1_000_000_000 } ?? false }

  /// Whether the run has had no violation so far.
  var isPassing: Bool { result.violation == nil }

  func count(_ event: RuntimeEvent) { result.counts[event] += 1 }

  func note(_ description: @autoclosure () -> String) {
    if let parent { return parent.oracle.note("\(parent.group): \(description())") }
    hash(world.now)
    trace?("\(timestamp): \(description())")
  }

  private func hash(_ value: UInt64) {
    result.traceHash = (result.traceHash ^ value) &* 0x100_0000_01B3
  }

  func recordAction(_ description: String) {
    note(description)
    actionLog?("\(timestamp): \(description)")
  }

  func recordViolation(_ description: String) {
    if let parent { parent.oracle.recordViolation("\(parent.group): \(description)") }
    if isPassing { result.violation = "at \(timestamp): \(description)" }
  }

  // MARK: Client operations

  /// Advances the logical clock, and returns its new value.
  func tick() -> Moment {
    clock += 1
    return clock
  }

  func beginRandomCall(allowsRead: Bool = true, _ random: inout SplitMix64) -> Call {
    let slot = random.next(below: activeKeys.count)
    if allowsRead, random.oneIn(2) { return begin(.read, key: activeKeys[slot]) }
    if unresolvedWrites[activeKeys[slot]] == Self.unresolvedWritesMax {
      activeKeys[slot] = unresolvedWrites.endIndex
      unresolvedWrites.append(0)
    }
    // Space the written values far apart, so that incrementing a register does not produce the
    // value of another write.
    let value = (clock + 1) * 1000
    return begin(
      random.pick([.increment, .increment, .write(value), .exchange(value)]), key: activeKeys[slot])
  }

  private func begin(_ input: RegisterModel.Input, key: Int) -> Call {
    clock += 1
    if input != .read { unresolvedWrites[key] += 1 }
    note("call \(clock) on key \(key): \(input)")
    return Call(key: key, input: input, begin: clock)
  }

  func end(_ call: Call, _ outcome: Outcome) {
    clock += 1
    note("call \(call.begin) on key \(call.key): \(outcome)")
    if call.input != .read, outcome != .unknown { unresolvedWrites[call.key] -= 1 }
    switch outcome {
    case .completed(let output):
      count(.completed)
      if case .value(let value?) = output { hash(value) }
      history.append(.init(key: "\(call.key)", call.input, from: call.begin, to: clock, output))
    // A rejected write stays out of the history, so any read that observes it is a violation.
    case .rejected: count(.rejected)
    case .unknown:
      count(.unknownOutcome)
      history.append(.init(key: "\(call.key)", call.input, from: call.begin))
    }
  }

  /// Adds a read of every key to the history. `read` returns the values of the keys.
  func readAllKeys(_ read: (Range<Int>) async throws -> [UInt64?]) async rethrows -> [UInt64?] {
    let calls = keys.map { begin(.read, key: $0) }
    let values = try await read(keys)
    for (call, value) in zip(calls, values) { end(call, .completed(.value(value))) }
    return values
  }

  func checkHistory() {
    guard let violation = LinearizabilityChecker(RegisterModel()).violation(in: history) else {
      return
    }
    let call = history[violation.stuckAt]
    recordViolation(
      "key \(call.key) is not linearizable: call \(call.begin), \(call.input), "
        + "cannot return \(call.output!)")
  }

  // MARK: Node logs

  private func observe(_ message: Logger.Message, _ metadata: Logger.Metadata) {
    note("\(message) " + metadata.map { "\($0)=\($1)" }.sorted().joined(separator: " "))
    if message == "snapshot installed" || "\(message)".hasPrefix("disk full") {
      lastPinOverride = world.now
    }
    if message == "snapshot installed" {
      let indices = ["first_index", "index"].map { LogIndex("\(metadata[$0]!)")! }
      if indices[0] <= indices[1] { count(.installWithRetainedEntries) }
    }
    guard message == "role changed", metadata["role"] == "leader" else { return }
    let (node, term) = (NodeID("\(metadata["node"]!)")!, Term("\(metadata["term"]!)")!)
    count(.election)
    electionTimes[term] = electionTimes[term] ?? world.now
    if let other = leaders.updateValue(node, forKey: term), other != node {
      recordViolation("nodes \(other) and \(node) were both elected in term \(term)")
    }
  }

  private struct Handler: LogHandler {
    let oracle: RuntimeOracle
    var metadata = Logger.Metadata()
    var logLevel = Logger.Level.info

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
      get { metadata[key] }
      set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
      // This comes from a real timer on another thread, if the machine is busy.
      guard event.message != "shutdown is waiting for the state machine" else { return }
      oracle.observe(event.message, metadata.merging(event.metadata ?? [:]) { $1 })
    }
  }
}
