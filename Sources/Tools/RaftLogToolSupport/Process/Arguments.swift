import LogBuffers

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Validates the encoding of the command-line arguments.
///
/// `CommandLine.arguments` silently replaces invalid UTF-8, which would make a path refer to a
/// different file.
package enum Arguments {
  /// Exits with status 64 if the arguments are unavailable, or one is not valid UTF-8. Call this
  /// before parsing them.
  ///
  /// - Parameter program: The program name for the error message.
  package static func requireUTF8(for program: String) {
    do {
      try validateUTF8(rawArguments)
    } catch {
      StandardError.line("\(program): \(error.message)")
      exit(error.status.rawValue)
    }
  }

  /// Throws if an argument is not valid UTF-8. The first element, the program name, is ignored.
  package static func validateUTF8(_ arguments: [[UInt8]]) throws(CommandFailure) {
    // The Swift runtime finds the arguments through /proc. Without them, a command would print its
    // help text and succeed.
    guard !arguments.isEmpty else {
      throw CommandFailure(.usage, "cannot read the arguments; mount /proc for this process")
    }
    for (i, argument) in arguments.enumerated().dropFirst()
    where String(validating: argument, as: UTF8.self) == nil {
      throw CommandFailure(
        .usage,
        "argument \(i), \(TextFormat.escaped(Bytes(argument))), is not valid UTF-8; "
          + "rename the file or use a symbolic link to it")
    }
  }

  /// The undecoded bytes of each argument.
  private static var rawArguments: [[UInt8]] {
    var arguments: [[UInt8]] = []
    for i in 0..<Int(CommandLine.argc) {
      guard let argument = unsafe CommandLine.unsafeArgv[i] else { break }
      let count = unsafe strlen(argument)
      let bytes = unsafe UnsafeRawBufferPointer(start: argument, count: count)
      arguments.append(unsafe [UInt8](bytes))
    }
    return arguments
  }
}
