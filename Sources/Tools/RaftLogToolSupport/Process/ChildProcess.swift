// ChildProcess: a program that runs beside this one; mostly this one, once more.
//
// What must always hold: whoever starts one waits for it, once.

import Synchronization
package import SystemPackage

// The environment is a variable of the C library's; nobody changes it here.
#if canImport(Darwin)
  import Darwin
  import MachO
#elseif canImport(Musl)
  @unsafe @preconcurrency import Musl
#else
  @unsafe @preconcurrency import Glibc
#endif

package final class ChildProcess: Sendable {
  package enum End: Hashable, Sendable, CustomStringConvertible {
    case exited(Int32)
    case killed(Int32)

    package var description: String {
      switch self {
      case .exited(let status): "exit status \(status)"
      case .killed(let signal): "killed by signal \(signal)"
      }
    }
  }

  /// All that run.
  private struct Registry {
    var ids: Set<Int32> = []
    var isOver = false
  }

  private static let family = Mutex(Registry())

  package let id: Int32
  /// Once it was waited for its number may be another process's.
  private let hasEnded = Mutex(false)

  /// Starts a program.
  ///
  /// - Parameters:
  ///   - program: where it is; nil for this program itself.
  ///   - prefix: variables of the environment whose names begin so are not for it.
  ///   - output: where its standard output goes; nil for this process's own.
  ///   - errors: the same of its standard error.
  package init(
    _ arguments: [String], of program: String? = nil, without prefix: String? = nil,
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
    // This process waits for its signals on a thread; the child takes them as they come.
    unsafe posix_spawnattr_setflags(&attributes, Int16(POSIX_SPAWN_SETSIGMASK))
    SignalSet.none.withSet { _ = unsafe posix_spawnattr_setsigmask(&attributes, &$0) }

    var words =
      unsafe ([program ?? CommandLine.arguments[0]] + arguments).map { unsafe strdup($0) } + [nil]
    defer { unsafe words.forEach { unsafe free($0) } }
    var variables = unsafe Self.environment(without: prefix)
    id = try Self.family.withLock { family throws(Errno) in
      guard !family.isOver else { throw .canceled }
      var child: pid_t = 0
      let reason = unsafe posix_spawn(
        &child, program ?? Self.ownPath, &actions, &attributes, &words, &variables)
      guard reason == 0 else { throw Errno(rawValue: reason) }
      family.ids.insert(child)
      return child
    }
  }

  /// Kills all that run, for a program that is about to end: no more are started.
  package static func endAll() {
    family.withLock { family in
      family.isOver = true
      for id in family.ids { _ = kill(id, SIGKILL) }
    }
  }

  /// The variables of this process, but those whose names begin with `prefix`.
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

  private static var ownPath: String {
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

  /// Where another program of this package is: in the folder of this one.
  package static func sibling(_ name: String) -> String {
    var path = FilePath(ownPath)
    #if os(Linux)
      var buffer = [CChar](repeating: 0, count: Int(PATH_MAX))
      if unsafe readlink(ownPath, &buffer, buffer.count - 1) > 0 {
        path = FilePath(platformString: buffer)
      }
    #endif
    path.removeLastComponent()
    return path.appending(name).string
  }

  /// Sends a signal, unless it has ended.
  package func send(_ signal: Int32) {
    hasEnded.withLock { hasEnded in
      if !hasEnded { _ = kill(id, signal) }
    }
  }

  /// True while it has not come to an end, and nobody has waited for it.
  package var isRunning: Bool {
    hasEnded.withLock { hasEnded in
      guard !hasEnded else { return false }
      var information = unsafe siginfo_t()
      // It stays there, for whoever waits for it.
      let result = unsafe waitid(P_PID, id_t(id), &information, WEXITED | WNOHANG | WNOWAIT)
      return unsafe result == 0 && information.si_signo == 0
    }
  }

  /// Waits for its end; once.
  package func wait() throws(Errno) -> End {
    // It is looked at before its number is given up.
    var information = unsafe siginfo_t()
    while unsafe waitid(P_PID, id_t(id), &information, WEXITED | WNOWAIT) < 0 {
      guard SystemError.last == .interrupted else { throw SystemError.last }
    }
    _ = Self.family.withLock { $0.ids.remove(id) }
    return try hasEnded.withLock { hasEnded throws(Errno) in
      hasEnded = true
      var status: Int32 = 0
      guard unsafe waitpid(id, &status, 0) == id else { throw SystemError.last }
      // wait(2): the low seven bits are a signal's, the next eight the exit status.
      let signal = status & 0x7F
      return signal == 0 ? .exited(status >> 8 & 0xFF) : .killed(signal)
    }
  }
}
