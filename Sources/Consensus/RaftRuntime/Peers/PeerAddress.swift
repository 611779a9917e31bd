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

  /// Parses `HOST:PORT`, or returns nil if the text is malformed. An IPv6 address needs brackets,
  /// because `::1:7001` is itself an address.
  package static func hostAndPort(_ text: some StringProtocol) -> (host: String, port: Int)? {
    // A host name has at most 255 bytes (RFC 1035 2.3.4).
    guard text.utf8.count <= 255 + ":65535".utf8.count, let colon = text.lastIndex(of: ":"),
      let port = UInt16(text[text.index(after: colon)...])
    else { return nil }
    var host = text[..<colon]
    if host.hasPrefix("["), host.hasSuffix("]") {
      host = host.dropFirst().dropLast()
    } else if host.contains(":") {
      return nil
    }
    // Spaces, commas and control characters would break the lists in which addresses appear.
    let isValid = host.utf8.allSatisfy { $0 > 0x20 && !",[]\u{7F}".utf8.contains($0) }
    return isValid && !host.isEmpty ? (String(host), Int(port)) : nil
  }

  /// Formats `HOST:PORT`, with brackets around an IPv6 address.
  package static func text(host: String, port: Int) -> String {
    host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
  }

  /// Returns whether `host` is `0.0.0.0` or `::` in any spelling. A socket can listen on such an
  /// address, but another host cannot connect to it.
  package static func isWildcard(_ host: String) -> Bool { host.allSatisfy("0.:".contains) }

  /// The `HOST:PORT` form that the cluster configuration stores, with brackets around an IPv6
  /// address.
  public var address: String { Self.text(host: host, port: port) }

  /// Explains why this cannot be the address of a member that has peers. Nil if it can be.
  package var wildcardProblem: String? {
    guard Self.isWildcard(host) else { return nil }
    return "the address of node \(id) is the wildcard \(address), which its peers cannot connect "
      + "to; use an address that they can reach, and pass the wildcard as `--listen` or "
      + "NodeConfiguration.listenAddress"
  }
}

extension PeerAddress: CustomStringConvertible {
  /// The address in the form `ID=HOST:PORT`.
  public var description: String { "\(id)=\(address)" }
}
