import Logging
import RaftLogTesting
import Synchronization
import Testing

struct Sum: StateMachine, Codable {
  var value = 0

  mutating func apply(_ amount: Int, context: CommandContext) -> Int {
    value += amount
    return value
  }

  static func node(_ configuration: NodeConfiguration) -> ReplicatedStateMachine<Sum> {
    ReplicatedStateMachine(Sum(), codec: .json, configuration: configuration)
  }
}

/// Returns the error of a request, and records an issue if it succeeds.
func requestError<Value>(
  sourceLocation: SourceLocation = #_sourceLocation, _ request: () async throws -> Value
) async -> ReplicatedLogError? {
  do {
    Issue.record("the request returned \(try await request())", sourceLocation: sourceLocation)
  } catch let error as ReplicatedLogError {
    return error
  } catch {
    Issue.record(error, sourceLocation: sourceLocation)
  }
  return nil
}

/// A list that several tasks append to.
final class Recorded<Element: Sendable>: Sendable {
  private let elements = Mutex<[Element]>([])

  var all: [Element] { elements.withLock { $0 } }
  func append(_ element: Element) { elements.withLock { $0.append(element) } }
}

extension CommittedEntries {
  func values() async throws -> [Value] { try await reduce(into: []) { $0.append($1.value) } }
}

extension TestCluster {
  /// Waits for a leader and returns another running node.
  func follower() throws -> NodeID {
    let leader = try leader()
    return try #require(nodes.first { $0 != leader && isUp($0) })
  }
}

extension NodeConfiguration {
  /// Returns a silent configuration whose timeout is long enough for a host that is overloaded.
  static func forTests(_ directory: String, members: [NodeID: String] = [:]) -> Self {
    var configuration = NodeConfiguration(directory: directory, members: members)
    configuration.logger = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
    configuration.requestTimeout = .seconds(1800)
    return configuration
  }
}
