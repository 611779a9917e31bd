import LogFormat
import Raft

/// A syntax error, failed expectation or invariant violation in a scenario.
package struct ScenarioError: Error, CustomStringConvertible {
  package let line: Int
  package let statement: String
  package let reason: String

  package var description: String { "line \(line), “\(statement)”: \(reason)" }
}

/// Runs a script on a `CoreCluster` and records a transcript of the events and effects.
///
/// A script has one statement per line, and `#` starts a comment. `1>2` is the link from node 1 to
/// node 2. `5@1` is index 5 in term 1. Durations are written as `30ms` or `2s`. The first statement
/// creates the cluster:
///
///     cluster voters=3 [learners=N] [spares=N] [prevote=off] [checkquorum=off] [inflight=N]
///             [message=BYTES] [tail=BYTES] [chunk=BYTES] [kept=N]
///
/// `spares` is the number of standby nodes, which are not initially members. `kept` is the number
/// of applied entries that stay in the log after a snapshot. These statements control the cluster:
///
///     log 1: 1 1 2               Restarts node 1 with entries of these terms.
///     timeout 1                  Advances the clock to node 1's deadline and fires its timer.
///     advance 300ms [without 3]  Advances the clock and delivers messages, optionally
///                                dropping those to and from one node.
///     deliver [1>2 2>1]          Delivers messages on these links (or all) until none remain.
///     deliver one 1>2            Delivers the oldest message on the link.
///     drop [1>2]                 Drops the messages on these links (or all).
///     crash 1                    Crashes the node.
///     start 1                    Restarts a crashed node.
///     snapshot 1                 Takes a snapshot and compacts the log.
///     manual-io                  Stops completing disk I/O and applying entries automatically.
///     auto-io                    Does both after each step. This is the default.
///     write 1 [COUNT]            Completes the node's pending writes.
///
/// A request goes to a node and has a name that expectations can refer to. In `change`, `+` makes a
/// node a voter, `.` makes it a learner, `!` adds a learner that is promoted once it has caught up,
/// and `-` removes a node. `leave` exits joint consensus.
///
///     propose 1 [COUNT] as NAME
///     read 1 as NAME
///     transfer 1 to 2 as NAME
///     change 1 +4 -2 .3 [joint explicit|automatic] as NAME
///     leave 1 as NAME
///
/// An expectation checks a node's status, the number of messages on a link or a request's outcome.
/// See `Configuration.transcriptText` for the notation of `members`.
///
///     expect 1 [ROLE] [term=1] [vote=1] [leader=2] [commit=5] [durable=5] [applied=5]
///              [compacted=3] [last=5@1] [log=1,1,2] [members=1,2,3+]
///     expect 1>2 COUNT
///     expect NAME done 5@1 | rejected | unknown | read-index 5 | pending
package final class Scenario {
  private var cluster = CoreCluster(voters: 1)
  private var hasCluster = false
  private var requests: [String: (node: NodeID, id: RequestID)] = [:]
  private var line = 0
  private var statement = ""
  /// Each executed statement, followed by the events and effects that it caused.
  package private(set) var transcript = ""

  package init() {}

  /// Runs a script, stopping at the first statement that fails.
  package func run(_ text: String) throws(ScenarioError) {
    for (number, raw) in text.split(separator: "\n", omittingEmptySubsequences: false).enumerated()
    {
      let code = raw.split(separator: "#", maxSplits: 1, omittingEmptySubsequences: false)[0]
      var tokens = code.split(separator: " ").map(String.init)
      guard !tokens.isEmpty else { continue }
      line = number + 1
      statement = tokens.joined(separator: " ")
      transcript += "> \(statement)\n"
      let keyword = tokens.removeFirst()
      try perform(keyword, tokens)
      if let violation = cluster.violation { throw error(violation) }
    }
  }

  private func error(_ reason: String) -> ScenarioError {
    ScenarioError(line: line, statement: statement, reason: reason)
  }

  // MARK: Statements

  private func perform(_ keyword: String, _ tokens: [String]) throws(ScenarioError) {
    if keyword == "cluster" { return try createCluster(tokens) }
    guard hasCluster else { throw error("the first statement must be “cluster”") }
    switch keyword {
    case "log": try replaceLog(tokens)
    case "timeout": cluster.fireTimer(try parseNode(tokens.first))
    case "deliver": try deliver(tokens)
    case "drop": cluster.drop(where: try parseLinks(tokens))
    case "advance": try advanceTime(tokens)
    case "crash": cluster.crash(try parseNode(tokens.first))
    case "start": cluster.start(try parseNode(tokens.first))
    case "snapshot": cluster.takeSnapshot(try parseNode(tokens.first))
    case "manual-io": cluster.autoCompletes = false
    case "auto-io": cluster.autoCompletes = true
    case "write": try write(tokens)
    case "propose", "read", "transfer", "change", "leave": try request(keyword, tokens)
    case "expect": try expect(tokens)
    default: throw error("unknown statement “\(keyword)”")
    }
  }

  private func createCluster(_ tokens: [String]) throws(ScenarioError) {
    var options = RaftOptions()
    var (voters, learners, spares) = (1, 0, 0)
    var kept: UInt64 = 10_000
    for token in tokens {
      let (name, value) = try parseSetting(token)
      switch name {
      case "voters": voters = try parseNumber(value)
      case "learners": learners = try parseNumber(value)
      case "spares": spares = try parseNumber(value)
      case "prevote": options.preVote = value != "off"
      case "checkquorum": options.checkQuorum = value != "off"
      case "inflight": options.inflightMessagesMax = try parseNumber(value)
      case "message": options.messageBytesMax = try parseNumber(value)
      case "tail":
        options.tailBytesMax = try parseNumber(value)
        options.tailBytesKept = options.tailBytesMax / 8
      case "kept": kept = UInt64(try parseNumber(value))
      case "chunk": options.chunkBytes = try parseNumber(value)
      default: throw error("unknown cluster option “\(name)”")
      }
    }
    guard (1...9).contains(voters), (0...9).contains(learners), (0...9).contains(spares) else {
      throw error("a cluster must have 1 to 9 voters, at most 9 learners and at most 9 spares")
    }
    do { try options.validate() } catch let invalid { throw error(invalid.message) }
    cluster = CoreCluster(voters: voters, spares: spares, learners: learners, options: options)
    cluster.entriesKept = kept
    hasCluster = true
    for node in cluster.nodes {
      node.observer = { [unowned self] in appendToTranscript(node.id, $0, $1) }
    }
  }

  private func replaceLog(_ tokens: [String]) throws(ScenarioError) {
    guard let first = tokens.first, first.hasSuffix(":") else {
      throw error("usage: log NODE: TERM...")
    }
    let id = try parseNode(String(first.dropLast()))
    var terms: [Term] = []
    for token in tokens.dropFirst() { terms.append(Term(try parseNumber(token))) }
    cluster.crash(id)
    cluster.node(id).replaceState(terms: terms, hardState: HardState(term: terms.last ?? 0))
    cluster.start(id)
  }

  private func deliver(_ tokens: [String]) throws(ScenarioError) {
    if tokens.first == "one" {
      guard cluster.deliverOne(where: try parseLinks(Array(tokens.dropFirst()))) else {
        throw error("no matching message is in flight")
      }
    } else {
      cluster.deliver(where: try parseLinks(tokens))
    }
  }

  private func advanceTime(_ tokens: [String]) throws(ScenarioError) {
    let time = try parseDuration(tokens.first)
    var isolated: NodeID = 0
    if tokens.count == 3, tokens[1] == "without" {
      isolated = try parseNode(tokens[2])
    } else if tokens.count != 1 {
      throw error("usage: advance DURATION [without NODE]")
    }
    cluster.advanceTime(time) { $0.from != isolated && $0.to != isolated }
    if isolated != 0 { cluster.drop { $0.from == isolated || $0.to == isolated } }
  }

  private func write(_ tokens: [String]) throws(ScenarioError) {
    let id = try parseNode(tokens.first)
    cluster.completeWrites(id, tokens.count > 1 ? try parseNumber(tokens[1]) : .max)
  }

  private func request(_ keyword: String, _ tokens: [String]) throws(ScenarioError) {
    guard tokens.count >= 3, tokens[tokens.count - 2] == "as" else {
      throw error("usage: \(keyword) NODE ... as NAME")
    }
    let id = try parseNode(tokens[0])
    let rest = Array(tokens[1..<tokens.count - 2])
    let request: RequestID
    switch keyword {
    case "propose":
      request = cluster.propose(id, count: rest.isEmpty ? 1 : try parseNumber(rest[0]))
    case "read": request = cluster.read(id)
    case "transfer":
      guard rest.count == 2, rest[0] == "to" else {
        throw error("usage: transfer NODE to NODE as NAME")
      }
      request = cluster.transferLeadership(id, to: try parseNode(rest[1]))
    case "leave": request = cluster.changeMembers(id, .leaveJoint)
    default: request = cluster.changeMembers(id, try parseChange(rest))
    }
    requests[tokens[tokens.count - 1]] = (id, request)
  }

  private func parseChange(_ tokens: [String]) throws(ScenarioError) -> MembershipChange {
    var changes: [MemberChange] = []
    var tokens = tokens
    var transition: Configuration.JointTransition?
    if let i = tokens.firstIndex(of: "joint") {
      guard i + 2 == tokens.count else {
        throw error("expected “joint explicit” or “joint automatic”")
      }
      transition = tokens[i + 1] == "explicit" ? .explicit : .automatic
      tokens.removeLast(2)
    }
    for token in tokens {
      let id = try parseNode(String(token.dropFirst()))
      switch token.first {
      case "+": changes.append(.voter(CoreCluster.member(id)))
      case ".": changes.append(.learner(CoreCluster.member(id)))
      case "!": changes.append(.joining(CoreCluster.member(id)))
      case "-": changes.append(.remove(id))
      default: throw error("invalid change “\(token)”; expected +NODE, .NODE, !NODE or -NODE")
      }
    }
    return transition.map { .joint(changes, $0) } ?? .change(changes)
  }

  // MARK: Expectations

  private func expect(_ tokens: [String]) throws(ScenarioError) {
    guard let first = tokens.first else {
      throw error("“expect” requires a node, link or request name")
    }
    let rest = Array(tokens.dropFirst())
    if let request = requests[first] {
      try expect(request, rest.joined(separator: " "))
    } else if first.contains(">") {
      let count = cluster.inFlight.map(\.envelope).count(where: try parseLinks([first]))
      try check("\(count)", rest.first ?? "", "messages")
    } else {
      let id = try parseNode(first)
      for token in rest { try expect(cluster[id], cluster.node(id).terms, token) }
    }
  }

  private func expect(
    _ request: (node: NodeID, id: RequestID), _ expected: String
  ) throws(ScenarioError) {
    let actual: String
    if let outcome = cluster.outcome(request.node, request.id) {
      actual = outcome.transcriptText
    } else if case .ready(let index)? = cluster.readOutcome(request.node, request.id) {
      actual = "read-index \(index)"
    } else if case .failed(let reason)? = cluster.readOutcome(request.node, request.id) {
      actual = "rejected: \(reason.transcriptText)"
    } else {
      actual = "pending"
    }
    let matches = actual == expected || (expected == "rejected" && actual.hasPrefix("rejected"))
    guard matches else { throw error("expected \(expected), found \(actual)") }
  }

  private func expect(
    _ status: Status, _ terms: [Term], _ token: String
  ) throws(ScenarioError) {
    guard token.contains("=") else { return try check(status.role.rawValue, token, "role") }
    let (name, value) = try parseSetting(token)
    let actual: String
    switch name {
    case "term": actual = "\(status.hardState.term)"
    case "vote": actual = status.hardState.vote.map { "\($0)" } ?? "none"
    case "commit": actual = "\(status.commit)"
    case "durable": actual = "\(status.durable)"
    case "applied": actual = "\(status.applied)"
    case "compacted": actual = "\(status.compacted)"
    case "last": actual = "\(status.last)"
    case "leader": actual = status.leader.map { "\($0)" } ?? "none"
    case "log": actual = terms.map { "\($0)" }.joined(separator: ",")
    case "members":
      actual = status.configuration.configuration.transcriptText.split(separator: " ").joined(
        separator: ",")
    default: throw error("unknown status field “\(name)”")
    }
    try check(actual, value, name)
  }

  private func check(_ actual: String, _ expected: String, _ name: String) throws(ScenarioError) {
    guard actual == expected else { throw error("\(name): expected \(expected), found \(actual)") }
  }

  // MARK: Parsing

  /// Returns a predicate for the messages on the given links. Without links, it matches all.
  private func parseLinks(_ tokens: [String]) throws(ScenarioError) -> (Envelope) -> Bool {
    var links: [(from: NodeID, to: NodeID)] = []
    for token in tokens {
      let ends = token.split(separator: ">").map(String.init)
      guard ends.count == 2 else { throw error("invalid link “\(token)”; expected FROM>TO") }
      links.append((try parseNode(ends[0]), try parseNode(ends[1])))
    }
    return { message in links.isEmpty || links.contains { $0 == (message.from, message.to) } }
  }

  private func parseNode(_ token: String?) throws(ScenarioError) -> NodeID {
    guard let token, let id = NodeID(token), id >= 1, id <= NodeID(cluster.nodes.count) else {
      throw error("unknown node “\(token ?? "")”")
    }
    return id
  }

  private func parseNumber(_ token: String) throws(ScenarioError) -> Int {
    guard let number = Int(token), number >= 0 else { throw error("invalid number “\(token)”") }
    return number
  }

  private func parseSetting(_ token: String) throws(ScenarioError) -> (name: String, value: String)
  {
    let parts = token.split(separator: "=", maxSplits: 1).map(String.init)
    guard parts.count == 2 else { throw error("invalid setting “\(token)”; expected NAME=VALUE") }
    return (parts[0], parts[1])
  }

  private func parseDuration(_ token: String?) throws(ScenarioError) -> Duration {
    let token = token ?? ""
    if token.hasSuffix("ms"), let count = Int(token.dropLast(2)) { return .milliseconds(count) }
    if token.hasSuffix("s"), let count = Int(token.dropLast()) { return .seconds(count) }
    throw error("invalid duration “\(token)”; expected a value such as 30ms or 2s")
  }

  // MARK: Transcript

  private func appendToTranscript(_ id: NodeID, _ event: Event, _ effects: [Effect]) {
    // Omit routine events that have no effects.
    if effects.isEmpty {
      switch event {
      case .durable, .applied, .deadline: return
      default: break
      }
    }
    transcript += "\(id): \(event.transcriptText)\n"
    for effect in effects { transcript += "    \(effect.transcriptText)\n" }
  }
}
