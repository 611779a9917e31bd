/// The results of one load, for raftlog and for everything that it is compared with.
struct Comparison {
  var raftlog = Series("raftlog")
  var device = Series("device")
  /// Has no samples if the baseline was skipped or is unsupported on this platform.
  var baseline = Series("baseline")
  private var external: [(benchmark: ExternalBenchmark, series: Series)]

  init(with benchmarks: [ExternalBenchmark]) { external = benchmarks.map { ($0, Series($0.name)) } }

  /// Takes one sample of each external benchmark, with these values for its placeholders.
  mutating func sampleExternalBenchmarks(
    _ substitutions: [String: String], seconds: Double, in workspace: Workspace
  ) throws {
    for (i, (benchmark, _)) in external.enumerated() {
      external[i].series.add(
        try benchmark.run(substitutions, seconds: seconds, in: workspace.freshPath("compared")))
      workspace.discard("compared")
    }
  }

  /// Returns raftlog's throughput divided by that of `reference`, for each round.
  func ratios(to reference: Series) -> [Double] { raftlog.rates.ratios(to: reference.rates) }

  /// The name and the measurements of each program that has samples, starting with raftlog.
  var rows: [(program: String, cells: [Cell])] {
    let references = ([device, baseline] + external.map(\.series)).filter { !$0.rates.isEmpty }
    return [(raftlog.name, raftlog.cells + Cell.ratio([]))]
      + references.map { ($0.name, $0.cells + Cell.ratio(ratios(to: $0))) }
  }
}
