// RedisServer: one Redis, which answers from its memory: what reads are held against.

import RaftClusterTools
import RaftLogToolSupport
import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

struct RedisServer: MeasuredGroup {
  private let process: ChildProcess
  private let port: Int

  /// - Throws: where there is no such program.
  init(_ program: String) throws {
    let port = try blocking { try await LocalCluster.freePorts(1) }[0]
    self.port = port
    let nowhere = try FileDescriptor.open(FilePath("/dev/null"), .writeOnly)
    defer { try? nowhere.close() }
    // env(1) looks for it in PATH.
    process = try ChildProcess(
      [program, "--bind", "127.0.0.1", "--port", "\(port)", "--save", "", "--daemonize", "no"],
      of: "/usr/bin/env", output: nowhere, errors: nowhere)
  }

  /// The same as `serve`, as soon as it listens; it is over if it does not.
  func serveAtLast(
    _ clients: Int, _ load: Load, for nanoseconds: UInt64
  ) throws -> ClusterSlice {
    let end = Clock.nanoseconds + 5_000_000_000
    while true {
      do {
        return try serve(clients, load, for: nanoseconds)
      } catch {
        guard process.isRunning, Clock.nanoseconds < end else {
          try self.end()
          throw error
        }
        Pause.milliseconds(20)
      }
    }
  }

  var processes: [Int32] { [process.id] }

  func end() throws {
    process.send(SIGKILL)
    _ = try process.wait()
  }

  func serve(_ clients: Int, _ load: Load, for nanoseconds: UInt64) throws -> ClusterSlice {
    try blocking { try await LoadClient.serve(clients, load, port: port, for: nanoseconds) }
  }
}
