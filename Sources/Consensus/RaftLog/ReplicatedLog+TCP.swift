import RaftTransport

extension ReplicatedLog {
  /// A node that meets its peers over TCP.
  ///
  /// - Throws: `LogError`, `locked` among them; `NodeError` where there are no threads for it.
  public convenience init(_ settings: NodeSettings, machine: sending Machine) throws {
    let logger = settings.logger
    try self.init(settings, machine: machine) { try TCPHost(logger: logger) }
  }
}
