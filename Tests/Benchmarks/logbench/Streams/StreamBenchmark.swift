import LogFormat
import RaftClusterTools
import RaftLogToolSupport

/// Runs the parts of `logbench streams`.
///
/// Each part starts new nodes with the default settings. A record has one field with an
/// incompressible value, and sizes count only the values.
struct StreamBenchmark {
  /// The row of a measurement that has no target.
  typealias Figure = [Cell]

  let options: Streams
  let workspace: Workspace
  let report: Report

  /// Runs a part on new nodes, prints its targets and returns its other measurements.
  func measure(_ part: Streams.Part) throws -> [Figure] {
    if part == .throughput {
      Quiescence.waitForIdleHost(workspace, atMost: options.common.idleWait)
    }
    StandardError.progress("\(part): starting")
    let count = part == .large || part == .cleaning ? 3 : 1
    return try DaemonCluster.run(in: workspace, count: count) { cluster in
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
  }

  private func add(_ name: String, bytes: Int, atMost limit: Int) throws {
    try report.target(name, .atMost(Double(limit) / 1e6, " MB"), [Double(bytes) / 1e6])
  }

  private func figure(_ name: String, _ values: [Double], places: Int = 0) -> Figure {
    [
      .label("figure", name, width: 58, json: ["figure": name]),
      .number("measured", values.median, places: places, key: "median"),
      .range(values, places: places, width: 17, key: "values"),
    ]
  }

  // MARK: Memory and disk use

  /// Appends records and waits until every node has applied them and stopped writing.
  private func fill(
    _ stream: GeneratedStream, count: Int, _ cluster: DaemonCluster, _ port: Int
  ) throws -> (samples: [GeneratedStream.Record], length: Int, rate: Figure) {
    let start = Clock.nanoseconds
    let samples = try stream.append(count, port: port)
    let rate = Double(count) * 1e9 / Double(Clock.nanoseconds - start)
    StandardError.progress("\(stream.key): waiting for the nodes")
    let lengths = try (1...cluster.nodes.count).map { try stream.length(on: $0, of: cluster.nodes) }
    Quiescence.waitForWrites(of: cluster.processes)
    return (
      samples, lengths.min() ?? 0, figure("\(stream.key): records appended per second", [rate])
    )
  }

  private func require(_ length: Int, atLeast count: Int) throws {
    guard length >= count else {
      throw BenchmarkError(reason: "XLEN is \(length), but \(count) records were acknowledged")
    }
  }

  /// Fills a stream, then kills and restarts each node in turn.
  ///
  /// A restart ends when the node has served a linearizable `XLEN` and the last record. The bytes
  /// that it reads include those from the page cache.
  private func measureLarge(_ cluster: DaemonCluster, _ port: Int) throws -> [Figure] {
    let nodes = cluster.nodes
    let stream = GeneratedStream(key: "large", valueBytes: 1 << 10)
    let count = options.largeBytes / stream.valueBytes
    let bytes = Double(count * stream.valueBytes)
    let (samples, _, rate) = try fill(stream, count: count, cluster, port)
    var seconds: [Double] = []
    for node in 1...nodes.count {
      StandardError.progress("large: restarting node \(node)")
      let killed = try ProcessCounters(of: nodes.processID(of: node))
      try nodes.kill(node)
      let start = Clock.nanoseconds
      try nodes.start(node)
      try require(stream.length(on: node, of: nodes), atLeast: count)
      try stream.verify(samples.suffix(1), port: nodes.port(of: node))
      seconds.append(Double(Clock.nanoseconds - start) / 1e9)
      let read = try ProcessCounters(of: nodes.processID(of: node)).readBytes
      StandardError.progress("large: verifying node \(node)")
      try stream.verify(samples, port: nodes.port(of: node))
      let restarted = try ProcessCounters(of: nodes.processID(of: node))
      let peak = max(killed.peakResidentBytes, restarted.peakResidentBytes)
      let name = "large, node \(node)"
      try add("\(name): peak memory", bytes: peak, atMost: 200_000_000)
      try report.target(
        "\(name): bytes written per byte appended", .atMost(1.3),
        [Double(killed.writtenBytes) / bytes])
      try report.target(
        "\(name): share of the data read by a restart", .atMost(0.2), [Double(read) / bytes])
    }
    return [rate, figure("large: seconds per restart", seconds, places: 2)]
  }

  private func measureSmall(_ cluster: DaemonCluster, _ port: Int) throws -> [Figure] {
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

  private func measureCleaning(_ cluster: DaemonCluster, _ port: Int) throws -> [Figure] {
    let nodes = cluster.nodes
    let old = GeneratedStream(key: "old", valueBytes: 1 << 10)
    let oldRecords = try old.append(1, port: port)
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
    return [rate, figure("cleaning: records retained", [Double(length)])]
  }

  // MARK: Throughput

  /// Compares one node with Redis. Reads start at random positions, and hit the page cache.
  private func measureThroughput(_ port: Int) throws -> [Figure] {
    defer { workspace.discard("redis") }
    let redis = try startRedis()
    defer { try? redis.shutdown() }
    let old = GeneratedStream(key: "old", valueBytes: 256)
    let new = GeneratedStream(key: "new", valueBytes: 256)
    let write = ClientLoad(bytes: 0) { new.addCommand($0.next()) }
    // Each server assigns its own IDs, so each has its own starting positions.
    let positions = try [port, redis.port].map { port in
      let records = try old.append(options.oldRecords, port: port, samples: 100_000)
      try old.verify(records.suffix(100), port: port)
      return records
    }
    func read(_ records: [GeneratedStream.Record], count: Int) -> ClientLoad {
      ClientLoad(bytes: 0) {
        old.rangeCommand(from: records.randomElement(using: &$0)!, count: count)
      }
    }
    var (adds, redisAdds) = (Series("XADD, raftlog"), Series("XADD, Redis"))
    var (ranges, redisRanges) = (Series("XRANGE, raftlog"), Series("XRANGE, Redis"))
    var (sharedAdds, oldReads) = (
      Series("XADD with a reader, raftlog"), Series("reader of old records")
    )
    try ProgressLine.rounds(options.rounds, of: "throughput") {
      redisAdds.add(try sample(write, port: redis.port).main)
      adds.add(try sample(write, port: port).main)
      let shared = try sample(write, port: port, reader: read(positions[0], count: 1000))
      sharedAdds.add(shared.main)
      if let reader = shared.reader { oldReads.add(reader) }
      redisRanges.add(try sample(read(positions[1], count: 100), port: redis.port).main)
      ranges.add(try sample(read(positions[0], count: 100), port: port).main)
    }
    for (name, goal, series, reference) in [
      ("XADD, 64 clients: throughput vs. Redis", 0.7, adds, redisAdds),
      ("XRANGE, 64 clients: throughput vs. Redis", 0.5, ranges, redisRanges),
      ("XADD with a reader of old records, vs. without", 0.7, sharedAdds, adds),
    ] {
      try report.target(name, .atLeast(goal), series.rates.ratios(to: reference.rates))
    }
    return [adds, redisAdds, ranges, redisRanges, sharedAdds].flatMap { series in
      let cores = zip(series.rates, series.cpuCosts).map { $0 * $1 / 1e6 }
      return [
        figure("\(series.name): commands per second", series.rates),
        figure("\(series.name): CPU cores used by the clients", cores, places: 2),
      ]
    } + [figure("\(oldReads.name): commands per second", oldReads.rates)]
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

  /// Runs 64 clients with `load`, and one more with `reader` if it is given. The main sample has
  /// the CPU time of all clients.
  private func sample(
    _ load: ClientLoad, port: Int, reader: ClientLoad? = nil
  ) throws -> (main: Sample, reader: Sample?) {
    let nanoseconds = options.schedule.nanoseconds
    let before = CPUTime.nanoseconds
    var samples: (main: Sample, reader: Sample?) = try blocking {
      async let main = LoadClient.runClients(64, load, port: port, for: nanoseconds)
      guard let reader else { return (try await main, nil) }
      let other = try await LoadClient.runClients(1, reader, port: port, for: nanoseconds)
      return (try await main, other)
    }
    guard samples.main.operations > 0, samples.reader?.operations != 0 else {
      throw BenchmarkError(reason: "the server on port \(port) replied only with errors")
    }
    samples.main.cpuNanoseconds = CPUTime.nanoseconds - before
    return samples
  }
}
