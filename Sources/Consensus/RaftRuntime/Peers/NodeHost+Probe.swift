import LogFormat

/// A probe is an outbound connection that only exchanges handshakes, to identify the node at an
/// address. It uses the reserved node ID 0, so it does not disturb the connection to any member.
/// A host runs at most one probe at a time.
extension NodeHost {
  func startProbe(of addresses: [PeerAddress]) {
    connect(addresses.map { PeerAddress(id: 0, host: $0.host, port: $0.port) })
  }

  func stopProbe() { disconnect(0) }
}

extension PeerAddress {
  var isProbe: Bool { id == 0 }
}
