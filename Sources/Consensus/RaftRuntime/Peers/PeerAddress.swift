public import LogFormat

/// The ID of a node and the TCP address on which it accepts connections from its peers.
///
/// The text form is `ID=HOST:PORT`, for example `1=db1.example.com:7000` or `2=[::1]:7000`.
public struct PeerAddress: Hashable, Sendable {
  /// The ID of the node. Zero stands for any node that listens at the address.
  public var id: NodeID
  /// A host name or an IP address. An IPv6 address has no brackets.
  public var host: String
  /// The TCP port.
  public var port: Int

  /// Creates an address without validating it or resolving the host name.
  public init(id: NodeID, host: String, port: Int) {
    self.id = id
    self.host = host
    self.port = port
  }

  /// Parses `ID=HOST:PORT`.
  ///
  /// Returns `nil` unless the ID is positive, the host is not empty and the port is from 1 to
  /// 65535.
  public init?(_ text: String) {
    guard let equals = text.firstIndex(of: "="), let id = NodeID(text[..<equals]), id > 0,
      let (host, port) = Self.hostAndPort(text[text.index(after: equals)...]), port > 0
    else { return nil }
    self.init(id: id, host: host, port: port)
  }

  /// Parses `HOST:PORT`, or returns nil if the text is malformed.
  package static func hostAndPort(_ text: some StringProtocol) -> (host: String, port: Int)? {
    guard let colon = text.lastIndex(of: ":"),
      let port = UInt16(text[text.index(after: colon)...])
    else { return nil }
    var host = text[..<colon]
    if host.hasPrefix("["), host.hasSuffix("]") { host = host.dropFirst().dropLast() }
    return host.isEmpty ? nil : (String(host), Int(port))
  }

  /// The `HOST:PORT` form that the cluster configuration stores, with brackets around an IPv6
  /// address.
  public var address: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}

extension PeerAddress: CustomStringConvertible {
  /// The address in the form `ID=HOST:PORT`.
  public var description: String { "\(id)=\(address)" }
}
