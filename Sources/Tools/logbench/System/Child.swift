// Child: a program that is run for one measurement; mostly this one, once more.

import RaftLogToolSupport
import SystemPackage

/// A measurement in a process of its own that came to nothing.
struct ChildError: Error, CustomStringConvertible {
  let reason: String
  var description: String { "the process that was started for a measurement failed: \(reason)" }
}

enum Child {
  /// What a program prints when it is run with `arguments`, without the line's end.
  ///
  /// - Parameter program: where it is; nil for this program itself.
  static func output(of arguments: [String], program: String? = nil) throws -> String {
    let pipe = try FileDescriptor.pipe()
    let child: ChildProcess
    do {
      defer { try? pipe.writeEnd.close() }
      child = try ChildProcess(arguments, of: program, output: pipe.writeEnd)
    } catch {
      try? pipe.readEnd.close()
      throw ChildError(reason: "\(error)")
    }
    let output = try pipe.readEnd.closeAfter { try readAll(pipe.readEnd) }
    let end = try child.wait()
    guard end == .exited(0) else {
      let command = ([program ?? "logbench"] + arguments).joined(separator: " ")
      throw ChildError(reason: "\(end), of “\(command)”")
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
