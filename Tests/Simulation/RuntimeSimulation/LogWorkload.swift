import LogBuffers
import LogFormat
import RaftLog
import RaftLogTesting

/// Clients that append to, trim and read a plain `ReplicatedLog`. Each entry has a unique number.
///
/// Every read must return all acknowledged entries that no trim may have removed. A node reads
/// entries from its own log, so a read also checks that it holds the retained range.
final class LogWorkload: Workload, @unchecked Sendable {
  typealias Node = ReplicatedLog<UInt64>

  /// Whether the clients set retention policies, which may trim any entry.
  private let usesPolicies: Bool
  private var lastNumber: UInt64 = 0
  /// The entries that were acknowledged or read.
  private var committed: [LogIndex: UInt64] = [:]
  private var indices: [UInt64: LogIndex] = [:]
  private var lastCommitted: LogIndex = 0
  private var rejected: Set<UInt64> = []
  /// The expected last index of each conditional append, by the number of its entry.
  private var conditions: [UInt64: LogIndex] = [:]
  /// The highest index of a trim that was requested, and of one that was acknowledged.
  private var (requestedTrim, completedTrim): (LogIndex, LogIndex) = (0, 0)

  init(usesPolicies: Bool) { self.usesPolicies = usesPolicies }

  func makeNode(_ configuration: NodeConfiguration) -> Node {
    let codec = LogCodec<UInt64>(encode: { Bytes("\($0)") }, decode: { UInt64($0.text)! })
    return Node(codec: codec, configuration: configuration)
  }

  func runClient(on cluster: RuntimeCluster<LogWorkload>, _ random: inout SplitMix64) async {
    let (log, oracle) = (cluster.nodes[cluster.randomNode(&random)], cluster.oracle)
    do {
      switch random.next(below: 20) {
      case 0..<9: try await append(1 + random.next(below: 3), to: log, oracle)
      case 9..<14: try await append(1, after: log.bounds.lastIndex, to: log, oracle)
      case 14:
        // Trim at an entry that exists, because the log rejects a later index.
        let index = LogIndex(random.next(below: Int(lastCommitted) + 1))
        requestedTrim = max(requestedTrim, index)
        try await log.trim(before: index)
        completedTrim = max(completedTrim, index)
        oracle.count(.trim)
      case 15 where usesPolicies:
        try await log.setRetention(
          bytes: random.pick([nil, 1, 100_000]), age: random.pick([nil, .seconds(1)]))
      default: _ = try await readState(of: log, oracle)
      }
      oracle.count(.completed)
    } catch {
      oracle.note("request failed: \(error)")
    }
  }

  func write(on node: NodeID, of cluster: RuntimeCluster<LogWorkload>) async -> Bool {
    (try? await append(1, to: cluster.nodes[node], cluster.oracle)) != nil
  }

  func delete(on node: NodeID, of cluster: RuntimeCluster<LogWorkload>) async -> Bool {
    requestedTrim = max(requestedTrim, lastCommitted)
    return (try? await cluster.nodes[node].trim(before: lastCommitted)) != nil
  }

  private func append(
    _ count: Int, after expected: LogIndex? = nil, to log: Node, _ oracle: RuntimeOracle
  ) async throws {
    let numbers = lastNumber + 1...lastNumber + UInt64(count)
    lastNumber = numbers.upperBound
    conditions[numbers.lowerBound] = expected
    let earlier = lastCommitted
    do {
      let range = try await log.append(contentsOf: numbers, ifLastIndexIs: expected)
      if range.lowerBound <= earlier {
        oracle.recordViolation("entries \(range) were appended after entry \(earlier)")
      }
      for (index, number) in zip(range, numbers) { record(number, at: index, oracle) }
    } catch {
      if error.code == .unexpectedIndex { oracle.count(.failedCondition) }
      if !error.mayHaveTakenEffect { rejected.formUnion(numbers) }
      throw error
    }
  }

  private func record(_ number: UInt64, at index: LogIndex, _ oracle: RuntimeOracle) {
    oracle.note("entry \(index) is \(number)")
    lastCommitted = max(lastCommitted, index)
    if committed.updateValue(number, forKey: index) ?? number != number {
      oracle.recordViolation("entry \(index) has changed")
    }
    if indices.updateValue(index, forKey: number) ?? index != index || rejected.contains(number) {
      oracle.recordViolation("entry \(index) is a duplicate, or its append was rejected")
    }
  }

  func readState(of log: Node, _ oracle: RuntimeOracle) async throws -> [UInt64?] {
    let (required, trimmed) = (committed.keys, completedTrim)
    var entries: [LogEntry<UInt64>] = []
    for try await entry in log.entries() {
      record(entry.value, at: entry.index, oracle)
      if let previous = entries.last?.index, conditions[entry.value] ?? previous != previous {
        oracle.recordViolation("conditional entry \(entry.index) follows entry \(previous)")
      }
      entries.append(entry)
    }
    let first = entries.first?.index ?? .max
    if first < trimmed { oracle.recordViolation("entry \(first) was read after it was trimmed") }
    let start = usesPolicies ? first : min(first, requestedTrim)
    if let missing = Set(required).subtracting(entries.map(\.index)).filter({ $0 >= start }).min() {
      oracle.recordViolation("node \(log.configuration.id) lacks retained entry \(missing)")
    }
    return entries.map(\.value)
  }
}
