// DemoRun: lines go in while the leader is killed, and then each of them is looked for.
//
// What must always hold: a line counts as acknowledged once a node said so, and a line that may be there is not sent
// again.

import LocalGroup
import ProgramSupport
import RESP
import RESPClient
import Synchronization

final class DemoRun: Sendable {
  private struct Progress {
    var next = 0
    /// By line: true once it was acknowledged.
    var acknowledged: [Bool]
    var count = 0
    var unknown = 0
    var killed: ContinuousClock.Instant?
    /// From then on it did nothing more.
    var dead: ContinuousClock.Instant?
    /// When something was acknowledged that was sent after the leader was gone.
    var served: ContinuousClock.Instant?
    /// When a line was acknowledged last, and what a node has said since in place of that.
    var news = ContinuousClock.now
    var trouble = "no node answers"
    /// Why nothing more is sent.
    var failure: (any Error)?

    /// False once all lines were taken, or nobody takes any more.
    func isGoingOn(_ lines: DemoLines) -> Bool { next < lines.count && failure == nil }
  }

  private let group: LocalGroup
  private let lines: DemoLines
  private let progress: Mutex<Progress>

  private static let clients = 8
  /// Lines that a client sends at a time.
  private static let chunk = 250
  private static let key = "demo"
  /// A group that works never takes so long over a line.
  private static let patience = Duration.seconds(60)

  init(_ group: LocalGroup, _ lines: DemoLines) {
    self.group = group
    self.lines = lines
    progress = Mutex(Progress(acknowledged: Array(repeating: false, count: lines.count)))
  }

  func report() async throws -> DemoReport {
    _ = try await group.leader()
    let begin = ContinuousClock.now
    async let killed = killLeader()
    await withTaskGroup { tasks in
      for number in 0..<Self.clients { tasks.addTask { await self.feed(as: number) } }
      tasks.addTask { await self.showProgress() }
    }
    let end = ContinuousClock.now
    let leader = try await killed
    if let failure = progress.withLock({ $0.failure }) { throw failure }
    var report = DemoReport(took: end - begin, killed: leader)
    progress.withLock { progress in
      report.acknowledged = progress.count
      report.unknown = progress.unknown
      if let killed = progress.killed, let served = progress.served { report.gap = served - killed }
    }
    for node in 1...group.count { try await look(for: node, &report) }
    return report
  }

  private func showProgress() async {
    let line = ProgressLine("lines acknowledged")
    while true {
      let (count, isOver) = progress.withLock { progress in
        if .now - progress.news > Self.patience, progress.failure == nil {
          progress.failure = ClientError(
            "no line was acknowledged for a minute, of \(progress.count) before: \(progress.trouble)"
          )
        }
        return (progress.count, progress.next >= lines.count || progress.failure != nil)
      }
      if isOver { return line.clear() }
      line.show(count, of: lines.count)
      try? await Task.sleep(for: .milliseconds(100))
    }
  }

  /// Once half of the lines are in: the leader dies, and comes back when another one has taken its place.
  private func killLeader() async throws -> Int {
    do {
      return try await replaceLeader()
    } catch {
      progress.withLock { $0.failure = $0.failure ?? error }
      throw error
    }
  }

  private func replaceLeader() async throws -> Int {
    while progress.withLock({ $0.count < lines.count / 2 && $0.isGoingOn(lines) }) {
      try await Task.sleep(for: .milliseconds(1))
    }
    let leader = try await group.leader()
    progress.withLock { $0.killed = .now }
    try group.kill(leader)
    progress.withLock { $0.dead = .now }
    if group.count < 3 { try group.start(leader) }
    while progress.withLock({ $0.served == nil && $0.isGoingOn(lines) }) {
      try await Task.sleep(for: .milliseconds(1))
    }
    if group.count >= 3 { try group.start(leader) }
    return leader
  }

  // MARK: Clients

  private func feed(as number: Int) async {
    var node = number % group.count + 1
    var client: RESPClient?
    while var chunk = next() {
      while !chunk.isEmpty, progress.withLock({ $0.failure == nil }) {
        if client == nil {
          client = try? await group.client(of: node)
          node = node % group.count + 1
          if client == nil { try? await Task.sleep(for: .milliseconds(5)) }
        }
        guard let open = client else { continue }
        let begin = ContinuousClock.now
        let outcome = await send(chunk, to: open)
        chunk = count(outcome, of: chunk, sent: begin)
        if !outcome.isWell {
          await open.close()
          client = nil
        }
      }
    }
    await client?.close()
  }

  private func next() -> [Int]? {
    progress.withLock { progress in
      guard progress.isGoingOn(lines) else { return nil }
      let end = min(progress.next + Self.chunk, lines.count)
      defer { progress.next = end }
      return Array(progress.next..<end)
    }
  }

  private enum Outcome {
    case replies([Reply])
    case failed(ClientError)

    /// True if the node is worth asking again.
    var isWell: Bool {
      guard case .replies(let replies) = self else { return false }
      return !replies.contains { if case .error = $0 { true } else { false } }
    }
  }

  private func send(_ chunk: [Int], to client: RESPClient) async -> Outcome {
    let commands = chunk.map { number in
      ["XADD", Self.key, "*", "\(number)", lines[number]].map { Array($0.utf8) }
    }
    do throws(ClientError) {
      return .replies(try await client.send(commands))
    } catch {
      return .failed(error)
    }
  }

  /// - Returns: those that were certainly not taken.
  private func count(_ outcome: Outcome, of chunk: [Int], sent: ContinuousClock.Instant) -> [Int] {
    progress.withLock { progress in
      guard case .replies(let replies) = outcome else {
        if case .failed(let error) = outcome, !error.wasSent { return chunk }
        progress.unknown += chunk.count
        return []
      }
      var rest: [Int] = []
      for (number, reply) in zip(chunk, replies) {
        switch reply {
        case .bulk:
          progress.news = .now
          progress.acknowledged[number] = true
          progress.count += 1
          if let dead = progress.dead, progress.served == nil, sent > dead {
            progress.served = .now
          }
        case .error(let text) where text.hasPrefix("UNKNOWNOUTCOME"): progress.unknown += 1
        case .error(let text):
          progress.trouble = text
          rest.append(number)
        default: rest.append(number)
        }
      }
      return rest
    }
  }

  // MARK: Looking

  /// Reads all of the stream from one node.
  private func look(for node: Int, _ report: inout DemoReport) async throws {
    var found = Array(repeating: false, count: lines.count)
    let client = try await group.patientClient(of: node)
    var last = "-"
    while true {
      let reply = try await client.send(["XRANGE", Self.key, last, "+", "COUNT", "2000"])
      guard case .array(let entries) = reply else {
        throw ClientError("node \(node): \(reply)")
      }
      for entry in entries {
        guard let (id, number, text) = entry.line, number < lines.count else {
          throw ClientError("node \(node) has what nobody sent: \(entry)")
        }
        last = "(" + id
        if found[number] || text != lines[number] { report.changed += 1 }
        found[number] = true
      }
      if entries.isEmpty { break }
    }
    await client.close()
    progress.withLock { progress in
      report.lost += zip(progress.acknowledged, found).count { $0 && !$1 }
      report.found = zip(progress.acknowledged, found).count { !$0 && $1 }
    }
  }
}

extension Reply {
  /// An entry of the stream: its id, the number of the line, and the line.
  fileprivate var line: (id: String, number: Int, text: String)? {
    guard case .array(let parts) = self, parts.count == 2, case .bulk(let id) = parts[0],
      case .array(let fields) = parts[1], fields.count == 2, case .bulk(let number) = fields[0],
      case .bulk(let text) = fields[1], let number = Int64(decimal: number)
    else { return nil }
    return (String(decoding: id, as: UTF8.self), Int(number), String(decoding: text, as: UTF8.self))
  }
}
