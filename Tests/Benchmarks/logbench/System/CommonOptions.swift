import ArgumentParser

/// The command-line options shared by all benchmarks.
struct CommonOptions: ParsableArguments {
  @Option(
    help: "The directory for temporary files, which are deleted on exit. (default: .)")
  var data: String?

  @Flag(help: "Print one JSON object per line.")
  var json = false

  @Option(help: "The maximum time to wait for the host to become idle, in seconds.")
  var idleWait = 30.0

  func validate() throws {
    guard idleWait >= 0 else { throw ValidationError("--idle-wait must not be negative.") }
  }

  /// Runs `body` in a temporary workspace, which is removed even after an error or an interrupt.
  ///
  /// If `waitsForIdle` is true, first waits for the host to become idle. Errors are printed to
  /// standard error and rethrown as `ExitCode.failure`.
  func run(waitsForIdle: Bool = true, _ body: (Workspace) throws -> Void) throws {
    try reportingErrors {
      let workspace = try Workspace(data)
      defer { workspace.remove() }
      workspace.removeWhenInterrupted()
      if waitsForIdle { Quiescence.waitForIdleHost(workspace, atMost: idleWait) }
      try body(workspace)
    }
  }

  /// Like `run`, but ends the output with `legend` and the background load during the run.
  func report(
    _ format: String, legend: String, waitsForIdle: Bool = true,
    _ body: (Workspace, Report) throws -> Void
  ) throws {
    try run(waitsForIdle: waitsForIdle) { workspace in
      let (report, before) = (Report(json: json, format: format), workspace.hostCounters)
      try body(workspace, report)
      try report.finish(legend: legend, workspace.hostCounters.backgroundLoad(since: before))
    }
  }
}
