/// The samples of one program under one load, in the order of the rounds.
struct Series {
  let name: String
  /// The operations per second in each round.
  private(set) var rates: [Double] = []
  /// The p99 latency of each round, in nanoseconds. Empty for an external benchmark.
  private(set) var p99s: [Double] = []
  /// The CPU microseconds per operation in each round. Empty if CPU time was not measured.
  private(set) var cpuCosts: [Double] = []
  private var latencies = LatencyHistogram()
  private var reports: [ExternalBenchmark.Measurement] = []

  init(_ name: String) { self.name = name }

  mutating func add(_ sample: Sample) {
    rates.append(sample.rate(of: sample.operations))
    latencies.merge(sample.latencies)
    p99s.append(Double(sample.latencies.percentile(99)))
    if let time = sample.cpuNanoseconds {
      cpuCosts.append(Double(time) / 1e3 / Double(max(sample.operations, 1)))
    }
  }

  mutating func add(_ measurement: ExternalBenchmark.Measurement) {
    rates.append(measurement.opsPerSecond)
    reports.append(measurement)
  }

  var cells: [Cell] {
    [
      .number("ops/s", rates.median, width: 9, key: "ops_per_second"),
      .range(rates, width: 16, key: "rates"),
      .number("p50 us", microseconds(50, \.p50), key: "p50_us"),
      .number("p99 us", microseconds(99, \.p99), key: "p99_us"),
      .number("p99.9 us", microseconds(99.9, \.p999), key: "p999_us"),
      .number("CPU us", cpuCosts.median, places: 2, key: "cpu_us"),
    ]
  }

  /// Returns a latency percentile over all rounds, or the median of what an external benchmark
  /// reported for it.
  private func microseconds(
    _ percent: Double, _ reported: (ExternalBenchmark.Measurement) -> Double?
  ) -> Double? {
    guard latencies.total > 0 else { return reports.compactMap(reported).median }
    return Double(latencies.percentile(percent)) / 1e3
  }
}
