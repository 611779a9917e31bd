import RaftLogToolSupport
import SystemPackage

/// An error that prevented a benchmark from producing a result.
struct BenchmarkError: Error, CustomStringConvertible {
  let reason: String
  var description: String { "benchmark failed: \(reason)" }
}

/// Runs a child process to completion and captures its output.
enum ProcessRunner {
  /// Runs a program and returns its standard output without empty lines or a trailing newline.
  ///
  /// `program` is the path of the executable, or `nil` to run `logbench` itself.
  ///
  /// - Throws: `BenchmarkError` if the program cannot be started or does not exit with status 0.
  static func output(of arguments: [String], program: String? = nil) throws -> String {
    let pipe = try FileDescriptor.pipe()
    let child: ChildProcess
    do {
      defer { try? pipe.writeEnd.close() }
      child = try ChildProcess(arguments, executable: program, output: pipe.writeEnd)
    } catch {
      try? pipe.readEnd.close()
      throw BenchmarkError(reason: "\(error)")
    }
    let output = try pipe.readEnd.closeAfter { try readAll(pipe.readEnd) }
    let termination = try child.wait()
    guard termination == .exited(0) else {
      let command = ([program ?? "logbench"] + arguments).joined(separator: " ")
      throw BenchmarkError(reason: "command '\(command)' failed: \(termination)")
    }
    return output.split(separator: "\n").joined(separator: "\n")
  }

  private static func readAll(_ descriptor: FileDescriptor) throws -> String {
    var bytes: [UInt8] = []
    var buffer = [UInt8](repeating: 0, count: 4096)
    while true {
      let count = try unsafe buffer.withUnsafeMutableBytes { try unsafe descriptor.read(into: $0) }
      if count == 0 { return String(decoding: bytes, as: UTF8.self) }
      bytes += buffer.prefix(count)
    }
  }
}
