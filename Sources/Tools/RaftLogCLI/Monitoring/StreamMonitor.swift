import CoreMetrics
import RESPKeyspace
import RESPServer
import RaftLog
import RaftLogToolSupport

/// Supplies the `StreamReport` for the metrics and the status page.
///
/// A report visits every stream, so it is made from a copy of the keyspace, off the state machine
/// lane and the event loop, and only on request. A request waits only briefly for it, because
/// monitoring must keep working while the state machine is stalled.
actor StreamMonitor {
  private let node: ReplicatedStateMachine<KeyspaceMachine>
  private var latest = StreamReport()
  /// The time from which a request starts a new report, or `nil` while one is being made.
  private var staleAt: ContinuousClock.Instant? = .now

  private static let waitMax = Duration.milliseconds(250)
  /// A report is reused for this many times as long as it took, which bounds the share of a core
  /// that reports use.
  private static let reuseFactor = 50

  init(_ node: ReplicatedStateMachine<KeyspaceMachine>) { self.node = node }

  /// Returns a current report, or the previous one if a new one takes too long.
  func report() async -> StreamReport {
    let now = ContinuousClock.now
    guard let staleAt, now >= staleAt else { return latest }
    self.staleAt = nil
    node.readImmediately { [self] result in
      let keyspace = try? result.get().keyspace
      Task.detached {
        let start = ContinuousClock.now
        let report = keyspace.map(StreamReport.init)
        await self.store(report, duration: .now - start)
      }
    }
    while self.staleAt == nil, .now < now + Self.waitMax, !Task.isCancelled {
      try? await Task.sleep(for: .milliseconds(1))
    }
    return latest
  }

  private func store(_ report: StreamReport?, duration: Duration) {
    latest = report ?? latest
    staleAt = .now + duration * Self.reuseFactor
  }
}

extension StreamReport {
  /// Formats the report as metrics. It has its own registry, so that the series of a stream or
  /// group end when the report no longer lists it.
  func prometheusText(node: NodeID) -> String {
    let registry = MetricsRegistry()
    func record(_ name: String, _ value: Int, _ labels: [(String, String)] = []) {
      Gauge(label: "raftlog.\(name)", dimensions: labels + [("node", "\(node)")], factory: registry)
        .record(value)
    }
    record("streams", streamCount)
    record("retained_records", recordCount)
    record("retained_bytes", bytes)
    record("consumer_groups", groupCount)
    for stream in streams {
      record("stream_records", stream.recordCount, [("stream", stream.name)])
      record("stream_bytes", stream.bytes, [("stream", stream.name)])
    }
    for group in groups {
      let labels = [("stream", group.stream), ("group", group.name)]
      record("consumer_group_lag", group.lag, labels)
      record("consumer_group_pending", group.pendingCount, labels)
      record("consumer_group_consumers", group.consumerCount, labels)
    }
    return registry.prometheusText
  }

  /// Adds the report to the response of `/status`.
  func write(to json: inout JSONWriter) {
    json.field("streamCount", streamCount)
    json.field("retainedRecords", recordCount)
    json.field("retainedBytes", bytes)
    json.field("consumerGroupCount", groupCount)
    json.objects("streams", streams) { json, stream in
      json.field("name", stream.name)
      json.field("records", stream.recordCount)
      json.field("bytes", stream.bytes)
      json.field("groups", stream.groupCount)
    }
    json.objects("consumerGroups", groups) { json, group in
      json.field("stream", group.stream)
      json.field("name", group.name)
      json.field("consumers", group.consumerCount)
      json.field("pending", group.pendingCount)
      json.field("lag", group.lag)
    }
  }
}
