import RaftLogToolSupport

/// The result of the demo.
struct DemoReport: Sendable {
  /// The parent of the nodes' data directories.
  let directory: String
  var acknowledged = 0
  /// The number of lines that were sent more than once.
  var retried = 0
  /// The numbers of lost, duplicated and changed lines, each summed over all nodes.
  var (lost, duplicated, changed) = (0, 0, 0)
  var killedNode = 0
  /// The time from killing the leader until a newly sent batch of writes was acknowledged.
  var failover = Duration.zero
  /// The time to append all lines, including the failover.
  var duration = Duration.zero
  /// A description of a log mismatch or an unclean node exit, or `nil` if there was neither.
  var logDifference: String?

  init(directory: String) { self.directory = directory }

  var isSuccess: Bool { lost == 0 && duplicated == 0 && changed == 0 && logDifference == nil }

  private var failoverMilliseconds: Int { Int(failover / .milliseconds(1)) }
  private var linesPerSecond: Int { Int(Double(acknowledged) / max(duration / .seconds(1), 0.001)) }

  var table: String {
    """
    acknowledged  \(TextFormat.count(acknowledged, "line", "lines"))
    retried       \(TextFormat.count(retried, "line", "lines")), through client sessions
    lost          \(TextFormat.count(lost))
    duplicated    \(TextFormat.count(duplicated))
    changed       \(TextFormat.count(changed))
    failover      \(TextFormat.count(failoverMilliseconds)) ms after killing the leader, node \(killedNode)
    throughput    \(TextFormat.count(linesPerSecond)) lines/s, including the failover
    logs          \(logDifference ?? "equal on all nodes")
    """
  }

  var json: String {
    var object = JSONWriter(format: "raftlog.demo/1")
    object.field("directory", directory)
    object.field("acknowledged", acknowledged)
    object.field("retried", retried)
    object.field("lost", lost)
    object.field("duplicated", duplicated)
    object.field("changed", changed)
    object.field("killedNode", killedNode)
    object.field("failoverMilliseconds", failoverMilliseconds)
    object.field("linesPerSecond", linesPerSecond)
    object.field("logDifference", logDifference)
    return String(decoding: object.finish(), as: UTF8.self)
  }
}
