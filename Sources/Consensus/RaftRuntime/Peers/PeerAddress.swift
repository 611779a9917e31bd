// PeerAddress: where a node is reached, as people write it: ID=HOST:PORT.

public import LogFormat

public struct PeerAddress: Hashable, Sendable {
  /// 0 for whoever is there.
  public var id: NodeID
  /// A name or an address; of an IPv6 address without its brackets.
  public var host: String
  public var port: Int

  public init(id: NodeID, host: String, port: Int) {
    self.id = id
    self.host = host
    self.port = port
  }

  /// What `text` spells; nil for what is no id, host and port.
  public init?(_ text: String) {
    guard let equals = text.firstIndex(of: "="), let id = NodeID(text[..<equals]), id > 0,
      let (host, port) = Self.hostAndPort(text[text.index(after: equals)...]), port > 0
    else { return nil }
    self.init(id: id, host: host, port: port)
  }

  /// What HOST:PORT spells; nil for what is no host and port.
  package static func hostAndPort(_ text: some StringProtocol) -> (host: String, port: Int)? {
    guard let colon = text.lastIndex(of: ":"),
      let port = UInt16(text[text.index(after: colon)...])
    else { return nil }
    var host = text[..<colon]
    if host.hasPrefix("["), host.hasSuffix("]") { host = host.dropFirst().dropLast() }
    return host.isEmpty ? nil : (String(host), Int(port))
  }

  /// Host and port, as the group's configuration has them.
  public var address: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}

extension PeerAddress: CustomStringConvertible {
  public var description: String { "\(id)=\(address)" }
}
