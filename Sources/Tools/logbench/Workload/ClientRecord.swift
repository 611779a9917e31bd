// ClientRecord: what clients asked for and were told, and whether that can be.

import RaftSimulation

struct ClientRecord: Sendable {
  typealias Operation = RaftSimulation.Operation<RegisterModel.Input, RegisterModel.Output>

  var operations: [Operation] = []
  /// Entries of the stream that were acknowledged.
  var appended: [String] = []
  /// All that were asked for.
  var appends = 0
  /// Answers that no node gives.
  var faults: [String] = []

  var unknown: Int { operations.count { $0.output == nil } }

  /// The longest time in which nobody was told anything, in nanoseconds.
  var longestPause: UInt64 {
    let answers = operations.filter { $0.output != nil }.map(\.end).sorted()
    return zip(answers, answers.dropFirst()).map { $1 - $0 }.max() ?? 0
  }

  mutating func add(_ other: ClientRecord) {
    operations += other.operations
    appended += other.appended
    appends += other.appends
    faults += other.faults
  }

  /// - Parameter streams: what each node has.
  /// - Returns: what is wrong; nil if nothing is.
  func fault(in streams: [[String]]) -> String? {
    if let fault = faults.first { return fault }
    if let violation = LinearizabilityChecker(RegisterModel()).violation(in: operations) {
      let last = violation.order.suffix(8).map { "  \(operations[$0])" }
      return "not linearizable: \(violation)\n" + last.joined(separator: "\n")
        + "\n  then \(operations[violation.stuckAt])"
    }
    for (i, stream) in streams.enumerated() {
      if stream != streams[0] { return "node \(i + 1) has another stream than the first one" }
      let entries = Set(stream)
      if entries.count != stream.count { return "an entry is twice in the stream" }
      if let lost = appended.first(where: { !entries.contains($0) }) {
        return "node \(i + 1): entry \(lost) was acknowledged, and is not in the stream"
      }
    }
    return nil
  }
}
