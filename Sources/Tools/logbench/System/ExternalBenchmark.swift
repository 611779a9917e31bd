// Peer: another program that is measured in the same run.
//
// What must always hold: its figures are what it prints; without them there is no row.

import ArgumentParser
import LogIO
import RaftLogToolSupport

struct ExternalBenchmark: ExpressibleByArgument {
  struct Outcome {
    /// Or records.
    var answersPerSecond: Double
    /// In microseconds.
    var p50: Double?
    var p99: Double?
    var p999: Double?
  }

  let name: String
  private let words: [String]

  init?(argument: String) {
    guard let sign = argument.firstIndex(of: "="), sign != argument.startIndex else { return nil }
    name = String(argument[..<sign])
    words = argument[argument.index(after: sign)...].split(separator: " ").map(String.init)
    guard !words.isEmpty else { return nil }
  }

  /// Runs it, up to three times: a group that loses its leader on the way may have measured nothing.
  ///
  /// - Parameters:
  ///   - numbers: what stands for some of its words.
  ///   - directory: is made for it.
  func run(
    _ numbers: [String: String], seconds: Double, in directory: String
  ) throws -> Outcome {
    for _ in 0..<2 {
      if let outcome = try? runOnce(numbers, seconds: seconds, in: directory) { return outcome }
      Interruption.stopIfUnderWay()
    }
    return try runOnce(numbers, seconds: seconds, in: directory)
  }

  private func runOnce(
    _ numbers: [String: String], seconds: Double, in directory: String
  ) throws -> Outcome {
    DirectoryTree.remove(directory)
    _ = try POSIXDirectory(path: directory, create: true)
    var words = words.map { numbers[$0] ?? $0 }
    for (i, word) in words.enumerated() {
      if word == "{seconds}" { words[i] = "\(seconds)" }
      // It may want a file in there.
      if word.hasPrefix("{dir}") { words[i] = directory + word.dropFirst(5) }
    }
    // env(1) looks for it in PATH.
    let output = try Child.output(of: words, program: "/usr/bin/env")
    guard let rate = Self.value("ops/s", in: output) ?? Self.value("recs/s", in: output) else {
      throw ChildError(reason: "\(name) printed no ops/s=NUMBER or recs/s=NUMBER: \(output)")
    }
    return Outcome(
      answersPerSecond: rate, p50: Self.value("p50", in: output),
      p99: Self.value("p99", in: output),
      p999: Self.value("p999", in: output))
  }

  /// The number behind `name=`; times in microseconds.
  private static func value(_ name: String, in output: String) -> Double? {
    for word in output.split(whereSeparator: \.isWhitespace) where word.hasPrefix("\(name)=") {
      let text = word.dropFirst(name.count + 1)
      let number = Double(text.prefix { $0.isNumber || $0 == "." })
      return text.hasSuffix("ms") ? number.map { $0 * 1000 } : number
    }
    return nil
  }
}
