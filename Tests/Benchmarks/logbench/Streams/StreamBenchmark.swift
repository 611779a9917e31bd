import LogFormat
import RaftClusterTools
import RaftLogToolSupport

/// Runs the parts of `logbench streams`. `Docs/Performance.md` describes the method.
struct StreamBenchmark {
  let options: Streams
  let workspace: Workspace
  let report: Report

  /// Runs a part on new nodes, prints its targets and returns its other measurements.
  func measure(_ part: Streams.Part) throws -> [StreamFigure] {
    if part == .throughput {
      Quiescence.waitForIdleHost(workspace, atMost: options.common.idleWait)
    }
    report.progress("\(part): starting")
    let cluster = try DaemonCluster(
      in: workspace.freshPath("group"), count: part == .large || part == .cleaning ? 3 : 1)
    defer {
      try? cluster.shutdown()
      workspace.discard("group")
    }
    // A linearizable read succeeds only when the leader is ready for commands.
    _ = try GeneratedStream(key: "none", valueBytes: 0).length(on: 1, of: cluster.nodes)
    let port = cluster.nodes.port(of: try blocking { try await cluster.nodes.leader() })
    switch part {
    case .throughput: return try measureThroughput(port)
    case .large: return try measureLarge(cluster, port)
    case .small: return try measureSmall(cluster, port)
    case .cleaning: return try measureCleaning(cluster, port)
    }
  }

  private func add(_ name: String, _ bound: Target.Bound, unit: String = "", _ values: [Double])
    throws
  {
    try report.row(
      TargetResult(target: Target(name: name, bound: bound, unit: unit), values: values))
  }

  private func add(_ name: String, bytes: Int, atMost limit: Int) throws {
    try add(name, .atMost(Double(limit) / 1e6), unit: " MB", [Double(bytes) / 1e6])
  }

  // MARK: Memory and disk use

  /// Appends records and waits until every node has applied them and stopped writing.
  private func fill(
    _ stream: GeneratedStream, count: Int, _ cluster: DaemonCluster, _ port: Int
  ) throws -> (samples: [GeneratedStream.Record], length: Int, rate: StreamFigure) {
    let start = Clock.nanoseconds
    let samples = try stream.append(count, port: port) { [report] in
      report.progress("\(stream.key): \($0)")
    }
    let rate = Double(count) * 1e9 / Double(Clock.nanoseconds - start)
    report.progress("\(stream.key): waiting for the nodes")
    let lengths = try (1...cluster.nodes.count).map { try stream.length(on: $0, of: cluster.nodes) }
    Quiescence.waitForWrites(of: cluster.processes)
    return (
      samples, lengths.min() ?? 0,
      StreamFigure("\(stream.key): records appended per second", [rate])
    )
  }

  private func require(_ length: Int, atLeast count: Int) throws {
    guard length >= count else {
      throw BenchmarkError(reason: "XLEN is \(length), but \(count) records were acknowledged")
    }
  }

  private func measureLarge(_ cluster: DaemonCluster, _ port: Int) throws -> [StreamFigure] {
    let nodes = cluster.nodes
    let stream = GeneratedStream(key: "large", valueBytes: 1 << 10)
    let count = options.largeBytes / stream.valueBytes
    let bytes = Double(count * stream.valueBytes)
    let (samples, _, rate) = try fill(stream, count: count, cluster, port)
    var seconds: [Double] = []
    for node in 1...nodes.count {
      report.progress("large: restarting node \(node)")
      let killed = try ProcessCounters(of: nodes.processID(of: node))
      try nodes.kill(node)
      let start = Clock.nanoseconds
      try nodes.start(node)
      try require(stream.length(on: node, of: nodes), atLeast: count)
      try stream.verify(samples.suffix(1), port: nodes.port(of: node))
      seconds.append(Double(Clock.nanoseconds - start) / 1e9)
      let read = try ProcessCounters(of: nodes.processID(of: node)).readBytes
      report.progress("large: verifying node \(node)")
      try stream.verify(samples, port: nodes.port(of: node))
      let restarted = try ProcessCounters(of: nodes.processID(of: node))
      let peak = max(killed.peakResidentBytes, restarted.peakResidentBytes)
      let name = "large, node \(node)"
      try add("\(name): peak memory", bytes: peak, atMost: 200_000_000)
      try add(
        "\(name): bytes written per byte appended", .atMost(1.3),
        [Double(killed.writtenBytes) / bytes])
      try add("\(name): share of the data read by a restart", .atMost(0.2), [Double(read) / bytes])
    }
    return [rate, StreamFigure("large: seconds per restart", seconds, places: 2)]
  }

  private func measureSmall(_ cluster: DaemonCluster, _ port: Int) throws -> [StreamFigure] {
    let stream = GeneratedStream(key: "small", valueBytes: 16)
    let (samples, length, rate) = try fill(stream, count: options.smallRecords, cluster, port)
    try require(length, atLeast: options.smallRecords)
    try stream.verify(samples, port: port)
    let counters = try ProcessCounters(of: cluster.processes.first)
    let limit = 64_000_000 + 12 * options.smallRecords
    try add("small: peak memory", bytes: counters.peakResidentBytes, atMost: limit)
    try add("small: final memory", bytes: counters.residentBytes, atMost: limit)
    return [rate]
  }

  private func measureCleaning(_ cluster: DaemonCluster, _ port: Int) throws -> [StreamFigure] {
    let nodes = cluster.nodes
    let old = GeneratedStream(key: "old", valueBytes: 1 << 10)
    let oldRecords = try old.append(1, port: port) { _ in }
    let stream = GeneratedStream(key: "cleaning", valueBytes: 1 << 10)
    try stream.limit(toBytes: options.retainedBytes, port: port)
    let monitor = Task.detached {
      var peaks = [Int](repeating: 0, count: nodes.count)
      repeat {
        try? await Task.sleep(for: .milliseconds(100))
        peaks = peaks.enumerated().map {
          max($1, Workspace.allocatedBytes(nodes.directory(of: $0 + 1)))
        }
      } while !Task.isCancelled
      return peaks
    }
    defer { monitor.cancel() }
    let (samples, length, rate) = try fill(
      stream, count: options.cleaningBytes / stream.valueBytes, cluster, port)
    monitor.cancel()
    for (node, peak) in zip(1..., blocking { await monitor.value }) {
      try old.verify(oldRecords, port: nodes.port(of: node))
      try stream.verify(samples.suffix(1), port: nodes.port(of: node))
      try add("cleaning, node \(node): peak directory size", bytes: peak, atMost: 1_000_000_000)
    }
    return [rate, StreamFigure("cleaning: records retained", [Double(length)])]
  }

  // MARK: Throughput

  private func measureThroughput(_ port: Int) throws -> [StreamFigure] {
    defer { workspace.discard("redis") }
    let redis = try startRedis()
    defer { try? redis.shutdown() }
    let old = GeneratedStream(key: "old", valueBytes: 256)
    let new = GeneratedStream(key: "new", valueBytes: 256)
    let write = ClientLoad(bytes: 0) { new.addCommand($0.next()) }
    // Each server assigns its own IDs, so each has its own starting positions.
    let positions = try [("raftlog", port), ("Redis", redis.port)].map { name, port in
      let records = try old.append(options.oldRecords, port: port, samples: 100_000) { [report] in
        report.progress("throughput: \(name): \($0)")
      }
      try old.verify(records.suffix(100), port: port)
      return records
    }
    func read(_ records: [GeneratedStream.Record], count: Int) -> ClientLoad {
      ClientLoad(bytes: 0) {
        old.rangeCommand(from: records.randomElement(using: &$0)!, count: count)
      }
    }
    var (adds, redisAdds, ranges, redisRanges) = (Series(), Series(), Series(), Series())
    var sharedAdds = Series()
    for round in 1...options.rounds {
      report.progress("throughput: round \(round) of \(options.rounds)")
      try sample(&redisAdds, write, port: redis.port)
      try sample(&adds, write, port: port)
      try sample(&sharedAdds, write, port: port, reader: read(positions[0], count: 1000))
      try sample(&redisRanges, read(positions[1], count: 100), port: redis.port)
      try sample(&ranges, read(positions[0], count: 100), port: port)
    }
    try add("XADD, 64 clients: throughput vs. Redis", .atLeast(0.7), adds.ratios(to: redisAdds))
    try add(
      "XRANGE, 64 clients: throughput vs. Redis", .atLeast(0.5), ranges.ratios(to: redisRanges))
    try add(
      "XADD with a reader of old records, vs. without", .atLeast(0.7), sharedAdds.ratios(to: adds))
    return adds.figures("XADD, raftlog") + redisAdds.figures("XADD, Redis")
      + ranges.figures("XRANGE, raftlog") + redisRanges.figures("XRANGE, Redis")
      + sharedAdds.figures("XADD with a reader, raftlog")
      + [StreamFigure("reader of old records: commands per second", sharedAdds.readerRates)]
  }

  private func startRedis() throws -> RedisServer {
    // An AOF rewrite would run in the background during raftlog's samples.
    let redis = try RedisServer(
      options.redis,
      options: [
        "--dir", workspace.makeDirectory("redis"), "--appendonly", "yes", "--appendfsync", "always",
        "--auto-aof-rewrite-percentage", "0",
      ])
    guard (try? redis.runClientsWhenReady(1, ClientLoad(bytes: 8), for: 0)) != nil else {
      throw BenchmarkError(reason: "cannot run \(options.redis); set its path with --redis")
    }
    return redis
  }

  /// The samples of one load on one server, in the order of the rounds.
  private struct Series {
    var rates: [Double] = []
    var readerRates: [Double] = []
    var clientCores: [Double] = []

    func ratios(to reference: Series) -> [Double] { zip(rates, reference.rates).map { $0 / $1 } }

    func figures(_ name: String) -> [StreamFigure] {
      [
        StreamFigure("\(name): commands per second", rates),
        StreamFigure("\(name): CPU cores used by the clients", clientCores, places: 2),
      ]
    }
  }

  /// Runs 64 clients with `load`, and one more with `reader` if it is given.
  private func sample(
    _ series: inout Series, _ load: ClientLoad, port: Int, reader: ClientLoad? = nil
  ) throws {
    let nanoseconds = UInt64(options.seconds * 1e9)
    let before = CPUTime.nanoseconds
    let (main, other) = try blocking {
      async let main = LoadClient.runClients(64, load, port: port, for: nanoseconds)
      var other: ClusterSample?
      if let reader {
        other = try await LoadClient.runClients(1, reader, port: port, for: nanoseconds)
      }
      return (try await main, other)
    }
    guard main.operations > 0, other?.operations != 0 else {
      throw BenchmarkError(reason: "the server on port \(port) replied only with errors")
    }
    series.rates.append(main.opsPerSecond)
    series.clientCores.append(Double(CPUTime.nanoseconds - before) / Double(main.nanoseconds))
    if let other { series.readerRates.append(other.opsPerSecond) }
  }
}
