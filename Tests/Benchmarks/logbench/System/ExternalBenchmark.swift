import ArgumentParser
import LogIO
import RaftLogToolSupport

/// A third-party benchmark to compare with, given on the command line as `NAME=COMMAND`.
///
/// The program measures itself and prints its results to standard output.
struct ExternalBenchmark: ExpressibleByArgument {
  struct Measurement {
    /// Operations or records per second.
    var opsPerSecond: Double
    // Latency percentiles in microseconds, if the program reported them.
    var p50: Double?
    var p99: Double?
    var p999: Double?
  }

  let name: String
  private let command: [String]

  init?(argument: String) {
    guard let separator = argument.firstIndex(of: "="), separator != argument.startIndex else {
      return nil
    }
    name = String(argument[..<separator])
    command = argument[argument.index(after: separator)...].split(separator: " ").map(String.init)
    guard !command.isEmpty else { return nil }
  }

  /// Runs the benchmark, making up to three attempts because a leader change can fail a run.
  ///
  /// - Parameters:
  ///   - substitutions: The values of placeholder arguments such as `{clients}`.
  ///   - seconds: The value of `{seconds}`.
  ///   - directory: The value of `{dir}`. The directory is recreated before each attempt.
  func run(
    _ substitutions: [String: String], seconds: Double, in directory: String
  ) throws -> Measurement {
    for _ in 0..<2 {
      if let result = try? runOnce(substitutions, seconds: seconds, in: directory) { return result }
      Interruption.blockIfInProgress()
    }
    return try runOnce(substitutions, seconds: seconds, in: directory)
  }

  private func runOnce(
    _ substitutions: [String: String], seconds: Double, in directory: String
  ) throws -> Measurement {
    DirectoryTree.remove(directory)
    _ = try POSIXDirectory(path: directory, create: true)
    var arguments = command.map { substitutions[$0] ?? $0 }
    for (i, argument) in arguments.enumerated() {
      if argument == "{seconds}" { arguments[i] = "\(seconds)" }
      // Match a prefix to allow paths such as `{dir}/db`.
      if argument.hasPrefix("{dir}") { arguments[i] = directory + argument.dropFirst(5) }
    }
    // env(1) searches PATH for the program.
    let output = try ProcessRunner.output(of: arguments, program: "/usr/bin/env")
    guard let rate = Self.value("ops/s", in: output) ?? Self.value("recs/s", in: output) else {
      throw BenchmarkError(
        reason: "\(name) did not print ops/s=NUMBER or recs/s=NUMBER; its output was: \(output)")
    }
    return Measurement(
      opsPerSecond: rate, p50: Self.value("p50", in: output),
      p99: Self.value("p99", in: output),
      p999: Self.value("p999", in: output))
  }

  /// Parses the number after `name=`, converting milliseconds to microseconds.
  private static func value(_ name: String, in output: String) -> Double? {
    for field in output.split(whereSeparator: \.isWhitespace) where field.hasPrefix("\(name)=") {
      let text = field.dropFirst(name.count + 1)
      let number = Double(text.prefix { $0.isNumber || $0 == "." })
      return text.hasSuffix("ms") ? number.map { $0 * 1000 } : number
    }
    return nil
  }
}
