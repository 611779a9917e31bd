public import RaftTransport

extension ReplicatedLog {
  /// Creates a node that connects to its peers over TCP, and locks its data directory.
  ///
  /// - Parameters:
  ///   - settings: The node's identity, data directory and peers. The directory is created if it
  ///     does not exist.
  ///   - machine: The state machine, either new or as the application last persisted it.
  ///   - certificates: The certificates for mutual TLS, or `nil` for unencrypted connections.
  /// - Throws: `LogError` if the directory cannot be created or locked. `NodeError` if the settings
  ///   or certificates are invalid, or a thread cannot be started.
  public convenience init(
    _ settings: ReplicatedLogOptions, machine: sending Machine, certificates: Certificates? = nil
  ) throws {
    let logger = settings.logger
    try self.init(settings, machine: machine) {
      try TCPHost(logger: logger, certificates: certificates)
    }
  }
}
