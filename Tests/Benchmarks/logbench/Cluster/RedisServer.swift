import RaftClusterTools
import RaftLogToolSupport
import SystemPackage

/// A single Redis server, used as a reference for throughput.
struct RedisServer {
  private let process: ChildProcess
  let port: Int

  /// Launches the server. A missing executable is detected later, by `runClientsWhenReady`.
  ///
  /// The server has no persistence unless `options` enable it.
  init(_ program: String, options: [String] = []) throws {
    let port = try blocking { try await LocalCluster.reservePorts(1) }[0]
    self.port = port
    let devNull = try FileDescriptor.open(FilePath("/dev/null"), .writeOnly)
    defer { try? devNull.close() }
    // env(1) searches PATH for the program.
    process = try ChildProcess(
      [program, "--bind", "127.0.0.1", "--port", "\(port)", "--save", "", "--daemonize", "no"]
        + options,
      executable: "/usr/bin/env", output: devNull, errors: devNull)
  }

  /// Like `runClients`, but retries for up to five seconds while the server starts.
  ///
  /// If no attempt succeeds, stops the server and throws the last error.
  func runClientsWhenReady(
    _ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64
  ) throws -> Sample {
    let deadline = Clock.nanoseconds + 5_000_000_000
    while true {
      do {
        return try runClients(clients, load, for: nanoseconds)
      } catch {
        guard process.isRunning, Clock.nanoseconds < deadline else {
          try self.shutdown()
          throw error
        }
        Pause.milliseconds(20)
      }
    }
  }

  func shutdown() throws {
    process.forceExit()
    _ = try process.wait()
  }

  func runClients(_ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64) throws -> Sample {
    try blocking { try await LoadClient.runClients(clients, load, port: port, for: nanoseconds) }
  }
}
