import LogIO
import Synchronization
package import SystemPackage

// `@preconcurrency` allows access to the mutable global `environ`, which this package only reads.
#if canImport(Darwin)
  import Darwin
  import MachO
#elseif canImport(Musl)
  @unsafe @preconcurrency import Musl
#else
  @unsafe @preconcurrency import Glibc
#endif

/// A child process started with `posix_spawn`.
///
/// The owner must call `wait()` exactly once to reap the process.
package final class ChildProcess: Sendable {
  package enum Termination: Hashable, Sendable, CustomStringConvertible {
    case exited(Int32)
    case killed(Int32)

    package var description: String {
      switch self {
      case .exited(let status): "exit status \(status)"
      case .killed(let signal): "killed by signal \(signal)"
      }
    }
  }

  /// The children that have not been reaped.
  private struct Registry {
    var ids: Set<Int32> = []
    var isShutDown = false
  }

  private static let registry = Mutex(Registry())

  package let id: Int32
  /// Whether `wait()` has reaped the process, after which the system may reuse its ID.
  private let isReaped = Mutex(false)

  /// Starts a process.
  ///
  /// - Parameters:
  ///   - arguments: The arguments, without the program name.
  ///   - program: The path of the executable, or `nil` for the current executable.
  ///   - prefix: The child does not inherit environment variables whose names have this prefix.
  ///   - output: The child's standard output, or `nil` to inherit it.
  ///   - errors: The child's standard error, or `nil` to inherit it.
  package init(
    _ arguments: [String], executable program: String? = nil,
    excludingEnvironmentPrefix prefix: String? = nil,
    output: FileDescriptor? = nil,
    errors: FileDescriptor? = nil
  ) throws(Errno) {
    #if canImport(Darwin)
      var actions: posix_spawn_file_actions_t?
      var attributes: posix_spawnattr_t?
    #else
      var actions = unsafe posix_spawn_file_actions_t()
      var attributes = posix_spawnattr_t()
    #endif
    unsafe posix_spawn_file_actions_init(&actions)
    defer { unsafe posix_spawn_file_actions_destroy(&actions) }
    for (descriptor, target) in [(output, STDOUT_FILENO), (errors, STDERR_FILENO)] {
      guard let descriptor else { continue }
      unsafe posix_spawn_file_actions_adddup2(&actions, descriptor.rawValue, target)
    }
    unsafe posix_spawnattr_init(&attributes)
    defer { unsafe posix_spawnattr_destroy(&attributes) }
    // The parent blocks signals for `sigwait`. The child must not inherit that mask.
    unsafe posix_spawnattr_setflags(&attributes, Int16(POSIX_SPAWN_SETSIGMASK))
    SignalSet.none.withSet { _ = unsafe posix_spawnattr_setsigmask(&attributes, &$0) }

    var argv =
      unsafe ([program ?? CommandLine.arguments[0]] + arguments).map { unsafe strdup($0) } + [nil]
    defer { unsafe argv.forEach { unsafe free($0) } }
    var envp = unsafe Self.environment(without: prefix)
    id = try Self.registry.withLock { registry throws(Errno) in
      guard !registry.isShutDown else { throw .canceled }
      var child: pid_t = 0
      let result = unsafe posix_spawn(
        &child, program ?? Self.executablePath, &actions, &attributes, &argv, &envp)
      guard result == 0 else { throw Errno(rawValue: result) }
      registry.ids.insert(child)
      return child
    }
  }

  /// Sends SIGKILL to all children and prevents new children from starting. Call this before
  /// exiting.
  package static func killAll() {
    registry.withLock { registry in
      registry.isShutDown = true
      for id in registry.ids { _ = kill(id, SIGKILL) }
    }
  }

  /// Returns the null-terminated environment, without the variables that start with `prefix`.
  private static func environment(without prefix: String?) -> [UnsafeMutablePointer<CChar>?] {
    var next = unsafe environ
    var kept: [UnsafeMutablePointer<CChar>?] = unsafe []
    while let variable = unsafe next.pointee {
      let isHidden = prefix.map { unsafe strncmp(variable, $0, $0.utf8.count) == 0 } ?? false
      if !isHidden { unsafe kept.append(variable) }
      unsafe next += 1
    }
    return unsafe kept + [nil]
  }

  private static var executablePath: String {
    #if os(Linux)
      "/proc/self/exe"
    #else
      // argv[0] has no directory when the shell found the program in PATH. Symbolic links are
      // resolved so that `sibling` searches the directory of the executable itself.
      var size = UInt32(PATH_MAX)
      var path = [CChar](repeating: 0, count: Int(size))
      guard unsafe _NSGetExecutablePath(&path, &size) == 0,
        let resolved = unsafe realpath(path, nil)
      else { return CommandLine.arguments[0] }
      defer { unsafe free(resolved) }
      return unsafe String(cString: resolved)
    #endif
  }

  /// Returns the path of the executable `name` in the directory of the current executable.
  package static func sibling(_ name: String) -> String {
    var path = FilePath(executablePath)
    #if os(Linux)
      var buffer = [CChar](repeating: 0, count: Int(PATH_MAX))
      if unsafe readlink(executablePath, &buffer, buffer.count - 1) > 0 {
        path = FilePath(platformString: buffer)
      }
    #endif
    path.removeLastComponent()
    return path.appending(name).string
  }

  /// Sends SIGTERM, which asks the process to shut down.
  package func requestExit() { send(SIGTERM) }

  /// Sends SIGKILL.
  package func forceExit() { send(SIGKILL) }

  /// Sends a signal unless the process has been reaped.
  private func send(_ signal: Int32) {
    isReaped.withLock { isReaped in
      if !isReaped { _ = kill(id, signal) }
    }
  }

  /// Whether the process has not yet terminated.
  package var isRunning: Bool {
    isReaped.withLock { isReaped in
      guard !isReaped else { return false }
      var information = unsafe siginfo_t()
      // `WNOWAIT` leaves the process for `wait()` to reap.
      let result = unsafe waitid(P_PID, id_t(id), &information, WEXITED | WNOHANG | WNOWAIT)
      return unsafe result == 0 && information.si_signo == 0
    }
  }

  /// Blocks until the process terminates, then reaps it.
  package func wait() throws(Errno) -> Termination {
    // Wait without reaping first, so that `send` and `killAll` cannot signal a reused process ID.
    var information = unsafe siginfo_t()
    while unsafe waitid(P_PID, id_t(id), &information, WEXITED | WNOWAIT) < 0 {
      guard lastError() == .interrupted else { throw lastError() }
    }
    _ = Self.registry.withLock { $0.ids.remove(id) }
    return try isReaped.withLock { isReaped throws(Errno) in
      isReaped = true
      var status: Int32 = 0
      guard unsafe waitpid(id, &status, 0) == id else { throw lastError() }
      // The low 7 bits hold the signal number, and bits 8 to 15 hold the exit status.
      let signal = status & 0x7F
      return signal == 0 ? .exited(status >> 8 & 0xFF) : .killed(signal)
    }
  }
}
