import RaftSimulation

/// The requests that clients sent and the replies they received.
struct ClientHistory: Sendable {
  typealias Operation = RaftSimulation.Operation<RegisterModel.Input, RegisterModel.Output>

  var operations: [Operation] = []
  /// The values of the acknowledged stream entries.
  var acknowledgedEntries: [String] = []
  /// The number of stream appends attempted, whether or not they were acknowledged.
  var appendAttempts = 0
  /// Descriptions of replies that a correct node never sends.
  var unexpectedReplies: [String] = []

  var unknownOutcomeCount: Int { operations.count { $0.output == nil } }

  /// The longest interval between consecutive replies to key operations, in nanoseconds.
  var longestPause: UInt64 {
    let replyTimes = operations.filter { $0.output != nil }.map(\.end).sorted()
    return zip(replyTimes, replyTimes.dropFirst()).map { $1 - $0 }.max() ?? 0
  }

  mutating func merge(_ other: ClientHistory) {
    operations += other.operations
    acknowledgedEntries += other.acknowledgedEntries
    appendAttempts += other.appendAttempts
    unexpectedReplies += other.unexpectedReplies
  }

  /// Checks that the history is linearizable and has no unexpected replies, and that all nodes have
  /// the same stream, in which each acknowledged entry appears exactly once.
  ///
  /// - Parameter streams: The final contents of the stream on each node.
  /// - Returns: A description of the first violation, or `nil` if there is none.
  func firstViolation(in streams: [[String]]) -> String? {
    if let reply = unexpectedReplies.first { return reply }
    if let violation = LinearizabilityChecker(RegisterModel()).violation(in: operations) {
      let last = violation.order.suffix(8).map { "  \(operations[$0])" }
      return "not linearizable: \(violation)\n" + last.joined(separator: "\n")
        + "\n  then \(operations[violation.stuckAt])"
    }
    for (i, stream) in streams.enumerated() {
      if stream != streams[0] { return "the streams of node 1 and node \(i + 1) differ" }
      let entries = Set(stream)
      if entries.count != stream.count { return "the stream contains a duplicate entry" }
      if let lost = acknowledgedEntries.first(where: { !entries.contains($0) }) {
        return "node \(i + 1): acknowledged entry \(lost) is missing from the stream"
      }
    }
    return nil
  }
}
